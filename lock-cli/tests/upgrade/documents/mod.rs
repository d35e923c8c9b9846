//! The backends that keep each lock in one JSON document.

mod kubernetes;
mod s3;

use std::time::SystemTime;

use serde_json::Value;

/// Sets the timestamps of the records to the present.
fn refreshed(document: &str) -> Value {
    let mut document: Value = serde_json::from_str(document).unwrap();
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() * 1000;
    let records = document.get_mut("records").and_then(Value::as_object_mut);
    for record in records.into_iter().flat_map(|records| records.values_mut()) {
        record["written"] = now.into();
    }
    document
}

/// Returns the document with an expired lease. Without the field `renewed`, the lease would begin when the server
/// stores the document.
fn expired(document: &str) -> Value {
    let mut document = refreshed(document);
    document["holder"]["renewed"] = 1000.into();
    document
}

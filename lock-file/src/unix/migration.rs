//! Converts what earlier releases have written to the present format.
//!
//! A line is converted in memory whenever it is read, so a lock that an older process holds stays held, and that
//! process can renew and release it. A state file is rewritten with its next grant. Each page has its own version,
//! so a file that was only partly rewritten can be read too.

use serde_json::{Map, Value};

/// The fields of a line: a grant, a lease, a record or the token floor.
type Fields = Map<String, Value>;

/// A change of the format.
struct Step {
    /// The prefix of a line in the format from which this step converts.
    magic: &'static str,
    convert: fn(&mut Fields),
}

/// All changes, the oldest first. The last one leads to the present format.
const STEPS: &[Step] = &[Step { magic: "polylock 1 ", convert: add_beginning_of_lease }];

/// Returns `true` if the line begins as an earlier format does.
pub(crate) fn is_outdated(line: &[u8]) -> bool {
    STEPS.iter().any(|step| line.starts_with(step.magic.as_bytes()))
}

/// Converts the JSON of a line that begins with `magic`. Returns `None` unless `magic` belongs to an earlier format.
pub(crate) fn convert(magic: &str, json: &str) -> Option<Value> {
    let first = STEPS.iter().position(|step| step.magic == magic)?;
    let mut fields = serde_json::from_str(json).ok()?;
    STEPS[first..].iter().for_each(|step| (step.convert)(&mut fields));
    Some(Value::Object(fields))
}

/// Adds the field `since`, in which format 2 stores when a lease began. The value 0 means that the time is unknown.
fn add_beginning_of_lease(fields: &mut Fields) {
    if fields.contains_key("until") {
        fields.insert("since".into(), 0.into());
    }
}

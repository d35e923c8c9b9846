//! Records, which are in the document of their lock so that one write checks the holder and stores them.

use std::time::SystemTime;

use lock_core::{
    Error, ErrorKind, Name, Result,
    backend::{Claim, RecordWrite, WriteDecision, Written, round_trip_done},
    state::{Record, RecordVersion},
};

use crate::{
    Document,
    document::Entry,
    protocol::{Protocol, TRIES, too_many_conflicts},
};

/// The longest document that a record may leave. The rest of 64 KiB is for a holder with a longer label.
const MAX_LEN: usize = 63 * 1024;

/// The same for a new key. The difference lets a job that was recorded as started also be recorded as done.
const MAX_LEN_WITH_NEW_KEY: usize = 56 * 1024;

impl Protocol {
    pub(crate) async fn read_record(&self, name: &Name, key: &str) -> Result<Option<Record>> {
        let Some(mut state) = self.read(name).await? else { return Ok(None) };
        let token = state.live_holder().map(|holder| holder.token.value());
        let entry = state.document.records.remove(key);
        Ok(entry.map(|entry| Record::new(entry.value, entry.version, token == Some(entry.version.token))))
    }

    pub(crate) async fn write_record(&self, claim: &Claim, write: &RecordWrite) -> Result<Written> {
        for _ in 0..TRIES {
            let Some(mut state) = self.read(&claim.name).await? else { return Ok(Written::NotHeld) };
            if state.live_claim(claim.owner).is_none_or(|own| own.token.value() != write.version.token) {
                return Ok(Written::NotHeld);
            }
            let present = state.document.records.get(&*write.key);
            match write.decide(present.map_or(RecordVersion::NONE, |entry| entry.version)) {
                WriteDecision::AlreadyWritten => return Ok(Written::Written),
                WriteDecision::Refuse => return Ok(Written::Changed),
                WriteDecision::Write => {}
            }
            if self.renewals.wait_for(claim.owner).await {
                round_trip_done();
                continue;
            }
            insert(&mut state.document, write, state.now.unwrap_or_else(|| self.clock.wall_time()))?;
            if self.annotate(state).await? {
                return Ok(Written::Written);
            }
        }
        Err(too_many_conflicts())
    }
}

/// Adds or replaces a record, and removes those whose lifetime is over.
fn insert(document: &mut Document, write: &RecordWrite, now: SystemTime) -> Result<()> {
    let entry = Entry { value: write.value.to_vec(), version: write.version, written: now };
    let is_new = document.records.insert(write.key.to_string(), entry).is_none();
    document
        .records
        .retain(|_, entry| now.duration_since(entry.written).unwrap_or_default() <= Record::LIFETIME);
    if document.to_json().len() > if is_new { MAX_LEN_WITH_NEW_KEY } else { MAX_LEN } {
        let text = format!(
            "the lock's document is full: its {} records must fit 64 KiB, and each stays for 100 days; use fewer keys \
             with one lock, such as a period or a schedule, or put the key into the name of the lock",
            document.records.len()
        );
        return Err(Error::new(ErrorKind::Unsupported, text));
    }
    Ok(())
}

use async_trait::async_trait;
use http_body_util::BodyExt;
use kube::client::Body;
use lock_core::{Error, ErrorKind, Result};
use lock_document::{Snapshot, Watch};
use serde::Deserialize;
use serde_json::Value;

use crate::{answer::unanswered, lease::Lease};

/// The answer to a watch: a line of JSON for each change of a Lease.
pub(crate) struct Events {
    body: Body,
    unread: Vec<u8>,
}

#[derive(Deserialize)]
#[serde(tag = "type", content = "object", rename_all = "UPPERCASE")]
enum Event {
    Added(Lease),
    Modified(Lease),
    Deleted {},
    Error(Value),
}

impl Events {
    pub(crate) fn new(body: Body) -> Self {
        Self { body, unread: Vec::new() }
    }

    async fn line(&mut self) -> Result<Option<Vec<u8>>> {
        loop {
            if let Some(end) = self.unread.iter().position(|&byte| byte == b'\n') {
                return Ok(Some(self.unread.drain(..=end).collect()));
            }
            let Some(frame) = self.body.frame().await else { return Ok(None) };
            self.unread.extend_from_slice(&frame.map_err(unanswered)?.into_data().unwrap_or_default());
        }
    }
}

#[async_trait]
impl Watch for Events {
    async fn next(&mut self) -> Result<Option<Snapshot>> {
        let Some(line) = self.line().await? else { return Ok(None) };
        let failed = |text: String| Error::new(ErrorKind::Unavailable, text);
        match serde_json::from_slice(&line) {
            Ok(Event::Added(lease) | Event::Modified(lease)) => lease.into_snapshot(None).map(Some),
            Ok(Event::Deleted {}) => Ok(None),
            Ok(Event::Error(status)) => {
                Err(failed(format!("Kubernetes has ended a watch: {}", status["message"])))
            }
            Err(error) => Err(failed("Kubernetes has sent an unknown event".into()).with_source(error)),
        }
    }
}

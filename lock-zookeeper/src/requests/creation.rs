//! The steps around the creation of a claim's node: joining a batch, and coping with a missing directory.

use std::{
    ops::ControlFlow,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use lock_core::backend::{Batched, Claim, Moment, Shares, Turn, round_trip_done};
use zookeeper_client::{Client, Error};

use super::{
    Session,
    answers::empty_if_missing,
    batches::{Multis, Outcome, Write},
    claims::Node,
    nodes::Found,
};
use crate::{connection::error, queue::entry::QueueEntry};

/// How many times to try creating a node if its directory keeps being deleted.
pub(crate) const MAX_ATTEMPTS: usize = 100;

/// A guess whether a lock's directory exists. A wrong guess only costs time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Directory {
    Exists,
    Missing,
}

/// What a claim needs to send its own request. While it keeps the turn, concurrent claims form a batch.
type Alone = (Directory, Option<Turn<Multis>>);

impl Session {
    /// Creates the claim's node together with those of concurrent claims, or tells the claim to create it alone.
    pub(crate) async fn create_in_batch(
        &self,
        entry: &Arc<QueueEntry>,
        claim: &Claim,
        data: &str,
    ) -> Result<ControlFlow<Found, Alone>, Error> {
        // The servers delete the directory of an empty queue, so a process's first claim usually has to create it.
        if !self.shared.has_claimed.swap(true, Relaxed) {
            return Ok(ControlFlow::Continue((Directory::Missing, None)));
        }
        let is_missing = self.shared.new_names.lock().is_probably_missing(entry.directory());
        let directory = if is_missing { Directory::Missing } else { Directory::Exists };
        if !claim.fresh || claim.shares != Shares::ALL {
            return Ok(ControlFlow::Continue((directory, None)));
        }
        let write = || match directory {
            Directory::Exists => Write::Create { entry: entry.clone(), data: data.into() },
            Directory::Missing => Write::CreateWithDirectory { entry: entry.clone(), data: data.into() },
        };
        Ok(match self.join(claim, write).await? {
            Batched::Alone(turn) => ControlFlow::Continue((directory, Some(turn))),
            Batched::Answered(outcome) => match outcome? {
                Outcome::Created { node, since, children } => {
                    let node = self.created(entry, node, since);
                    ControlFlow::Break(
                        self.resolve_duplicates(entry, node, empty_if_missing(children)?).await?,
                    )
                }
                Outcome::NoDirectory | Outcome::Deleted => {
                    round_trip_done();
                    ControlFlow::Continue((Directory::Missing, None))
                }
            },
        })
    }

    /// Records that the claim's node was created by a request that was sent after `since`.
    pub(crate) fn created(&self, entry: &Arc<QueueEntry>, node: Node, since: Moment) -> Arc<Node> {
        self.shared.new_names.lock().record(entry.directory(), node.has_new_directory);
        let node = Arc::new(node);
        self.claims.found(entry, node.clone(), since);
        node
    }

    /// Prepares another attempt after the creation of a node has failed, or returns the error if that cannot help.
    /// `parent` is the result of creating the directory, if the attempt has tried that.
    pub(crate) async fn prepare_retry(
        &self,
        entry: &QueueEntry,
        client: &Client,
        error: Error,
        parent: Option<Result<(), Error>>,
    ) -> Result<Directory, Error> {
        match (error, parent) {
            (Error::NoNode, None | Some(Ok(()) | Err(Error::NodeExists))) => {}
            (Error::NoNode, Some(Err(Error::NoNode))) => self.shared.create_root(client).await?,
            (Error::NoNode, Some(Err(error))) | (error, _) => {
                if error::is_refusal(&error) {
                    self.claims.remove(entry);
                }
                return Err(error);
            }
        }
        Ok(Directory::Missing)
    }
}

pub(crate) fn directory_keeps_vanishing(entry: &QueueEntry) -> Error {
    let directory = entry.directory();
    Error::UnexpectedError(format!(
        "the node {directory} was deleted {MAX_ATTEMPTS} times while a claim was created in it"
    ))
}

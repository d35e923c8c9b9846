use std::{mem::discriminant, sync::Arc};

use lock_core::backend::{Batch, Moment, Mutex};
use zookeeper_client::{Acls, Client, CreateMode, Error, MultiWriteError, MultiWriteResult};

use super::{
    claims::{Claims, Node, token},
    heartbeat::Heartbeat,
};
use crate::{
    connection::{Connection, error},
    queue::entry::QueueEntry,
};

/// The maximum number of claims in a batch. A batch cannot exceed `jute.maxbuffer`, because the session already limits
/// the total size of its paths.
const MAX_CLAIMS: usize = 64;

/// How many times to send a batch. One failed write fails the whole `multi`, so the second attempt omits the writes
/// that caused the failure. Any remaining writes are then sent individually.
const ATTEMPTS: usize = 2;

/// Creates or deletes the nodes of many claims in one `multi` transaction.
///
/// A busy lock does not fail the batch, because the new node simply joins the queue. All nodes of a batch get the same
/// `czxid`, which is their fencing token, so a batch contains each lock only once. Batches use the session's
/// connection, so later requests cannot overtake them.
pub(crate) struct Multis {
    pub(super) connection: Arc<Mutex<Arc<Connection>>>,
    pub(super) claims: Arc<Claims>,
    pub(super) heartbeat: Arc<Heartbeat>,
    pub(super) acls: Acls<'static>,
}

/// One claim's operation in a batch.
pub(crate) enum Write {
    Create {
        entry: Arc<QueueEntry>,
        data: String,
    },
    /// Creates the claim's node and its parent, which the client guesses to be missing. These writes have batches of
    /// their own, so that a wrong guess delays no other lock.
    CreateWithDirectory {
        entry: Arc<QueueEntry>,
        data: String,
    },
    Delete(Arc<Node>),
}

/// The result of a [`Write`].
pub(crate) enum Outcome {
    /// The node was created by a request that was sent after `since`. `children` lists the queue after the creation.
    Created {
        node: Node,
        since: Moment,
        children: Result<Vec<String>, Error>,
    },
    /// The node was not created, and its directory probably does not exist.
    NoDirectory,
    Deleted,
}

/// The answer to a write, or `None` if the write must be sent individually. A write that failed may still have taken
/// effect.
type Answer = Option<Result<Outcome, Error>>;

impl Batch for Multis {
    type Request = Write;
    type Answer = Result<Outcome, Error>;

    const UNDER_WAY: usize = 4;

    fn fits(&self, batch: &[Write], next: &Write) -> bool {
        let is_other_lock =
            |write: &Write| next.directory().is_none() || write.directory() != next.directory();
        batch.len() < MAX_CLAIMS
            && discriminant(&batch[0]) == discriminant(next)
            && batch.iter().all(is_other_lock)
    }

    async fn send(&self, writes: &[Write]) -> lock_core::Result<Vec<Answer>> {
        let connection = self.connection.lock().clone();
        let mut answers: Vec<Answer> = writes.iter().map(|_| None).collect();
        let mut left: Vec<_> = writes.iter().zip(&mut answers).collect();
        for _ in 0..ATTEMPTS {
            let sent = connection.unless_replaced(self.attempt(&connection, &mut left)).await;
            if let Err(failure) = sent {
                if !error::is_refusal(&failure) {
                    left.into_iter().for_each(|(_, answer)| *answer = Some(Err(failure.clone())));
                }
                break;
            }
            if left.is_empty() {
                break;
            }
        }
        Ok(answers)
    }
}

impl Multis {
    /// Sends one `multi`, and lists the directories of the new nodes without awaiting its answer. Removes from `left`
    /// every write that has finished or would make the next attempt fail.
    async fn attempt(&self, client: &Client, left: &mut Vec<(&Write, &mut Answer)>) -> Result<(), Error> {
        let (since, mut multi) = (Moment::now(), client.new_multi_writer());
        let with_directories = matches!(left.first(), Some((Write::CreateWithDirectory { .. }, _)));
        for (write, _) in left.iter() {
            match write {
                Write::Create { entry, data } | Write::CreateWithDirectory { entry, data } => {
                    self.claims.requesting(entry, since);
                    if with_directories {
                        multi.add_create(
                            entry.directory(),
                            b"",
                            &CreateMode::Container.with_acls(self.acls),
                        )?;
                    }
                    multi.add_create(
                        &entry.path,
                        data.as_bytes(),
                        &CreateMode::EphemeralSequential.with_acls(self.acls),
                    )?;
                }
                Write::Delete(node) => multi.add_delete(&node.path, None)?,
            }
        }
        let directories = || left.iter().filter_map(|(write, _)| write.directory());
        if directories().next().is_some() {
            // Also write to the heartbeat node to learn the transaction ID, which the result of a creation may lack
            // (ZOOKEEPER-4026).
            multi.add_set_data(self.heartbeat.path(), b"", None)?;
        }
        let written = multi.commit();
        // List each directory separately, because ZooKeeper 3.5 closes the connection if it receives a `multiRead`.
        let listings: Vec<_> = directories()
            .filter(|_| !with_directories)
            .map(|directory| client.list_children(directory))
            .collect();
        let written = written.await;
        let mut lists = Vec::with_capacity(listings.len());
        for listing in listings {
            lists.push(listing.await);
        }
        match written {
            Ok(results) => answer_all(left, results, lists, since),
            Err(MultiWriteError::RequestFailed { source }) => return Err(source),
            Err(MultiWriteError::OperationFailed { index, .. }) if with_directories => {
                if index == 2 * left.len() {
                    self.heartbeat.send(client);
                }
                // Let each claim send its own request, which succeeds whether or not the directory exists.
                left.drain(..).for_each(|(_, answer)| *answer = Some(Ok(Outcome::NoDirectory)));
            }
            Err(MultiWriteError::OperationFailed { index, .. }) => {
                if index == left.len() {
                    // The write to the heartbeat node has failed. Sending a heartbeat recreates that node.
                    self.heartbeat.send(client);
                    left.clear();
                }
                remove_causes(left, index, &lists);
            }
        }
        Ok(())
    }
}

impl Write {
    /// Returns the directory of the node to create, or `None` for a deletion.
    fn directory(&self) -> Option<&str> {
        match self {
            Self::Create { entry, .. } | Self::CreateWithDirectory { entry, .. } => Some(entry.directory()),
            Self::Delete(_) => None,
        }
    }
}

/// Answers all writes after their `multi` has succeeded.
fn answer_all(
    left: &mut Vec<(&Write, &mut Answer)>,
    results: Vec<MultiWriteResult>,
    lists: Vec<Result<Vec<String>, Error>>,
    since: Moment,
) {
    let token = match results.last() {
        Some(MultiWriteResult::SetData { stat }) => Some(token(stat.mzxid)),
        _ => None,
    };
    let (mut results, mut lists) = (results.into_iter(), lists.into_iter());
    for (write, answer) in left.drain(..) {
        let has_new_directory = matches!(write, Write::CreateWithDirectory { .. });
        *answer = Some(match (results.nth(has_new_directory.into()), token, lists.next()) {
            // The queue needs no listing, because the node and its directory were created in one transaction.
            (Some(MultiWriteResult::Create { path, .. }), Some(token), None) if has_new_directory => {
                let node = Node { path, token, has_new_directory };
                Ok(Outcome::Created { children: Ok(vec![node.name().to_owned()]), node, since })
            }
            (Some(MultiWriteResult::Create { path, .. }), Some(token), Some(children)) => {
                Ok(Outcome::Created { node: Node { path, token, has_new_directory }, since, children })
            }
            (Some(MultiWriteResult::Delete), None, None) => Ok(Outcome::Deleted),
            _ => Err(Error::UnexpectedError("the answer to a `multi` does not match its request".into())),
        });
    }
}

/// Removes the write that made a `multi` fail, and all writes whose directories could not be listed.
fn remove_causes(left: &mut Vec<(&Write, &mut Answer)>, failed: usize, lists: &[Result<Vec<String>, Error>]) {
    let mut index = 0;
    left.retain_mut(|(_, answer)| {
        let list_error = lists.get(index).and_then(|list| list.as_ref().err());
        if list_error == Some(&Error::NoNode) {
            **answer = Some(Ok(Outcome::NoDirectory));
        }
        let is_cause = index == failed || list_error.is_some();
        index += 1;
        !is_cause
    });
}

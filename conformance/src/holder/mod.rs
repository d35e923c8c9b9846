//! Clients in processes of their own, which can be killed and stopped.

pub(crate) mod child;
mod messages;

use std::{
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Child, ChildStdin},
    sync::Arc,
    thread,
    time::Duration,
};

use lock_core::{FencingToken, Name, backend::Moment};
use rustix::process::Signal;
use tokio::sync::mpsc;

pub(crate) use messages::{Answer, Instruction, Setting};

use crate::{
    failure::Failure,
    history::{History, HoldId},
    process::{self, ROLE},
};

/// A client in a process of its own, with one guard at a time.
#[derive(Debug)]
pub(crate) struct Holder {
    child: Child,
    orders: ChildStdin,
    answers: mpsc::UnboundedReceiver<Answer>,
    history: Arc<History>,
    /// The lock that was requested last. Once it is granted, `hold` identifies it in the history.
    asked: Option<Name>,
    hold: Option<HoldId>,
}

/// The state of a child's guard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RemoteHold {
    pub(crate) held: bool,
    pub(crate) remaining: Duration,
    pub(crate) token: FencingToken,
    /// When the child checked its guard, on the clock that all processes share.
    pub(crate) at: Moment,
}

impl Holder {
    /// Starts the process, and waits until it has connected.
    pub(crate) async fn start(url: &str, ttl: Duration, history: Arc<History>) -> Result<Self, Failure> {
        Self::connected(process::reexecute(ROLE, &Setting { url: url.into(), ttl: Some(ttl) })?, history)
            .await
    }

    /// Starts a process with the library's default options and these environment variables.
    pub(crate) async fn with_defaults(
        url: &str,
        environment: &[(&str, PathBuf)],
        history: Arc<History>,
    ) -> Result<Self, Failure> {
        let mut command = process::this_program(ROLE, &Setting { url: url.into(), ttl: None })?;
        command.envs(environment.iter().cloned());
        Self::connected(process::spawn(command)?, history).await
    }

    async fn connected(mut child: Child, history: Arc<History>) -> Result<Self, Failure> {
        let (Some(orders), Some(output)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(Failure::new("the child has no pipes"));
        };
        let (sender, answers) = mpsc::unbounded_channel();
        thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let answer = serde_json::from_str(&line).unwrap_or(Answer::Failed { error: line });
                if sender.send(answer).is_err() {
                    break;
                }
            }
        });
        let mut holder = Self { child, orders, answers, history, asked: None, hold: None };
        match holder.answer().await? {
            Answer::Ready => Ok(holder),
            other => Err(Failure::new(format!("the child did not connect: {other:?}"))),
        }
    }

    /// Returns the ID of the process.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Makes the child wait for the lock. [`granted`](Self::granted) returns when it holds the lock.
    pub(crate) fn ask(&mut self, name: &Name) -> Result<(), Failure> {
        self.asked = Some(name.clone());
        self.order(&Instruction::Acquire { name: name.as_str().into() })
    }

    /// Waits until the child holds the lock requested with [`ask`](Self::ask).
    pub(crate) async fn granted(&mut self) -> Result<RemoteHold, Failure> {
        self.receive_hold().await
    }

    /// Waits for the lock.
    pub(crate) async fn acquire(&mut self, name: &Name) -> Result<RemoteHold, Failure> {
        self.ask(name)?;
        self.granted().await
    }

    /// Asks the child for the state of its guard, which [`granted`](Self::granted) returns. A stopped process
    /// answers as soon as it resumes.
    pub(crate) fn look(&mut self) -> Result<(), Failure> {
        self.order(&Instruction::Look)
    }

    /// Releases the guard. Returns `true` if it was still held.
    pub(crate) async fn release(&mut self) -> Result<bool, Failure> {
        self.order(&Instruction::Release)?;
        match self.answer().await? {
            Answer::Released { called, was_held } => {
                if let Some(hold) = self.hold.take() {
                    self.history.ended(hold, Moment::from_start(called));
                }
                Ok(was_held)
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Makes the child increment the number in `file` `times` times, each under the lock and with a gap
    /// between read and write. [`done`](Self::done) waits for it to finish.
    pub(crate) fn increment(&mut self, name: &Name, file: &Path, times: u32) -> Result<(), Failure> {
        self.order(&Instruction::Increment { name: name.as_str().into(), file: file.into(), times })
    }

    /// Waits until the increments are done.
    pub(crate) async fn done(&mut self) -> Result<(), Failure> {
        match self.answer().await? {
            Answer::Done => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// Kills the process (SIGKILL).
    pub(crate) fn kill(&mut self) -> Result<(), Failure> {
        if let Some(hold) = self.hold.take() {
            self.history.ended(hold, Moment::now());
        }
        Ok(process::kill(&mut self.child)?)
    }

    /// Stops the process where it is (SIGSTOP).
    pub(crate) fn stop(&self) -> Result<(), Failure> {
        Ok(process::signal(&self.child, Signal::STOP)?)
    }

    /// Resumes the process (SIGCONT).
    pub(crate) fn resume(&self) -> Result<(), Failure> {
        Ok(process::signal(&self.child, Signal::CONT)?)
    }

    async fn receive_hold(&mut self) -> Result<RemoteHold, Failure> {
        match self.answer().await? {
            Answer::RemoteHold { held, remaining, token, at, new } => {
                let (token, at) = (FencingToken::new(token), Moment::from_start(at));
                if new {
                    let name = self.asked.as_ref().map_or("", Name::as_str);
                    let who = format!("process {}", self.child.id());
                    self.hold = Some(self.history.acquired((name, &who), token, at, at + remaining));
                } else if let Some(hold) = self.hold {
                    if held {
                        self.history.confirmed(hold, at + remaining);
                    } else {
                        self.history.ended(hold, at);
                    }
                }
                Ok(RemoteHold { held, remaining, token, at })
            }
            other => Err(unexpected(&other)),
        }
    }

    fn order(&mut self, order: &Instruction) -> Result<(), Failure> {
        let line = serde_json::to_string(order)? + "\n";
        Ok(self.orders.write_all(line.as_bytes())?)
    }

    async fn answer(&mut self) -> Result<Answer, Failure> {
        self.answers.recv().await.ok_or_else(|| Failure::new("the child is gone"))
    }
}

fn unexpected(answer: &Answer) -> Failure {
    Failure::new(format!("unexpected answer from the child: {answer:?}"))
}

impl Drop for Holder {
    fn drop(&mut self) {
        if let Err(error) = process::kill(&mut self.child) {
            eprintln!("a child could not be ended: {error}");
        }
    }
}

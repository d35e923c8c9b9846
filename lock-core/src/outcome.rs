use std::fmt;

/// The result of one run of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The run has not ended yet.
    Running,
    /// The run completed the job.
    Done,
    /// The run failed. If the job is a command, this contains its exit code.
    Failed(Option<u8>),
    /// The command was killed by the signal with this number.
    Killed(i32),
    /// The run was asked to stop, so its work may be incomplete.
    Interrupted,
    /// The run was stopped because it took too long.
    TimedOut,
    /// The run lost its lock.
    Lost,
    /// The run no longer holds the lock, but recorded no result. Its process was killed, lost the lock, or dropped the
    /// [`Job`](crate::recipes::Job).
    Abandoned,
}

impl Outcome {
    /// Returns a machine-readable name for the outcome, such as `failed` or `timed-out`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Done => "done",
            Self::Failed(_) => "failed",
            Self::Killed(_) => "killed",
            Self::Interrupted => "interrupted",
            Self::TimedOut => "timed-out",
            Self::Lost => "lost",
            Self::Abandoned => "abandoned",
        }
    }

    /// Encodes the outcome for a job's record, for example as `done` or `failed:3`.
    pub(crate) fn encode(self) -> String {
        match self {
            Self::Failed(Some(code)) => format!("failed:{code}"),
            Self::Killed(signal) => format!("killed:{signal}"),
            other => other.as_str().into(),
        }
    }

    /// Decodes a stored outcome. An unknown word, which a newer version may have written, counts as a failure.
    pub(crate) fn decode(word: &str) -> Self {
        let known = match word.split_once(':') {
            Some(("failed", code)) => Some(Self::Failed(code.parse().ok())),
            Some(("killed", signal)) => signal.parse().ok().map(Self::Killed),
            _ => [Self::Running, Self::Done, Self::Interrupted, Self::TimedOut, Self::Lost, Self::Abandoned]
                .into_iter()
                .find(|outcome| outcome.as_str() == word),
        };
        known.unwrap_or(Self::Failed(None))
    }
}

impl fmt::Display for Outcome {
    /// Writes a description such as `failed (exit 3)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(Some(code)) => write!(f, "failed (exit {code})"),
            Self::Killed(signal) => write!(f, "killed (signal {signal})"),
            Self::TimedOut => f.write_str("timed out"),
            Self::Lost => f.write_str("lost its lock"),
            Self::Abandoned => f.write_str("killed or lost its lock"),
            other => f.write_str(other.as_str()),
        }
    }
}

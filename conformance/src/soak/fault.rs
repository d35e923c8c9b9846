use std::fmt;

use lock_core::guarantees::{Fault as Cause, Promise};

use crate::{Fixture, Need};

/// A temporary fault in a soak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// One client's connections are reset; new ones work.
    Cut,
    /// One client's connections are reset, and new ones are refused.
    Down,
    /// Traffic is silently held back, and arrives late.
    Silence,
    /// One client's requests arrive, but the replies do not.
    NoAnswers,
    /// The next answer is lost, and the connection with it.
    LostReply,
    /// One client's traffic is delayed in both directions.
    Delay,
    /// One client's requests are held back, and arrive only after the client has had time to use new connections.
    LateDelivery,
    /// A client's process is stopped, and later resumed.
    ClientStop,
    /// A client's process is killed.
    ClientKill,
    /// The server is stopped, and later resumed.
    ServerStop,
    /// The server is killed, and started with the data that it kept.
    ServerKill,
    /// The server ends all connections.
    ConnectionKill,
    /// The password is changed, first on the server and then in the clients' file. The server ends all
    /// connections.
    PasswordChange,
    /// The clients have no permission to renew.
    RenewalsRefused,
    /// Locks move to other servers.
    Move,
}

impl Fault {
    /// The faults that a plan chooses at random.
    const RANDOM: [Self; 14] = [
        Self::Cut,
        Self::Down,
        Self::Silence,
        Self::NoAnswers,
        Self::LostReply,
        Self::Delay,
        Self::LateDelivery,
        Self::ClientStop,
        Self::ClientKill,
        Self::ServerStop,
        Self::ServerKill,
        Self::ConnectionKill,
        Self::RenewalsRefused,
        Self::Move,
    ];

    /// Returns the faults that the fixture supports and the backend promises to tolerate.
    pub(super) fn of(fixture: &dyn Fixture) -> Vec<Self> {
        Self::RANDOM.into_iter().filter(|fault| fault.is_possible(fixture)).collect()
    }

    pub(super) fn is_possible(self, fixture: &dyn Fixture) -> bool {
        self.needs().iter().all(|need| need.met_by(fixture))
    }

    fn needs(self) -> &'static [Need] {
        const fn exclusion(cause: Cause) -> Need {
            Need::Promised(Promise::Exclusion(cause))
        }
        match self {
            Self::Cut | Self::Down | Self::Silence | Self::NoAnswers | Self::LostReply | Self::Delay => &[],
            Self::LateDelivery => &[Need::Wire],
            Self::ClientStop => const { &[Need::Processes, exclusion(Cause::HolderPause)] },
            Self::ClientKill => const { &[Need::Processes, exclusion(Cause::HolderCrash)] },
            // Requiring the restart guarantee excludes memcached, whose clock lags briefly after the server resumes.
            Self::ServerStop => const { &[Need::ServerProcess, exclusion(Cause::ServerRestart)] },
            Self::ServerKill => const { &[Need::ServerProcess, exclusion(Cause::ServerRestart)] },
            Self::ConnectionKill => &[Need::KillClients],
            Self::PasswordChange => &[Need::ChangePassword, Need::KillClients],
            Self::RenewalsRefused => &[Need::Commands],
            Self::Move => &[Need::MoveLocks],
        }
    }

    /// Returns `true` if the fault affects a client in a separate process.
    pub(super) fn affects_a_process(self) -> bool {
        matches!(self, Self::ClientStop | Self::ClientKill)
    }

    /// Returns `true` if the fault closes an affected client's connections, and refuses new ones while it lasts.
    pub(super) fn refuses_connections(self) -> bool {
        matches!(self, Self::Down | Self::ServerKill)
    }

    /// Returns `true` if the fault affects all clients.
    pub(super) fn affects_all(self) -> bool {
        use Fault::{ConnectionKill, Move, PasswordChange, RenewalsRefused, ServerKill, ServerStop};
        matches!(self, ServerStop | ServerKill | ConnectionKill | PasswordChange | RenewalsRefused | Move)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Cut => "cut",
            Self::Down => "link down",
            Self::Silence => "silence",
            Self::NoAnswers => "no answers",
            Self::LostReply => "lost reply",
            Self::Delay => "delay",
            Self::LateDelivery => "late delivery",
            Self::ClientStop => "client stopped",
            Self::ClientKill => "client killed",
            Self::ServerStop => "server stopped",
            Self::ServerKill => "server killed",
            Self::ConnectionKill => "connections killed",
            Self::PasswordChange => "password changed",
            Self::RenewalsRefused => "renewals refused",
            Self::Move => "locks moved",
        })
    }
}

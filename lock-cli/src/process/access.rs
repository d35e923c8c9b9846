use std::ffi::OsStr;

/// How COMMAND is related to polylock's terminal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Access {
    /// There is no terminal.
    #[default]
    Absent,
    /// COMMAND can use the terminal. It starts stopped, until `Terminal::started` continues it.
    Shared,
    /// COMMAND runs in another session, so that it can neither wait for the terminal nor type into it.
    Denied,
}

impl Access {
    /// Returns the argument that stands for this access in the command lines of our helper processes.
    pub(super) fn argument(self) -> &'static str {
        match self {
            Self::Absent => "plain",
            Self::Shared => "terminal",
            Self::Denied => "detached",
        }
    }

    pub(super) fn parse(argument: &OsStr) -> Option<Self> {
        [Self::Absent, Self::Shared, Self::Denied].into_iter().find(|access| argument == access.argument())
    }
}

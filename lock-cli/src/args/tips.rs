//! The tips that follow a usage error.

use std::ffi::OsStr;

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Removes clap's advice to put `--` before an unknown flag, which would turn the flag into COMMAND or into a name.
pub(super) fn correct(error: &mut clap::Error, action: Option<&OsStr>) {
    if error.kind() != ErrorKind::UnknownArgument {
        return;
    }
    let mut tips = match error.remove(ContextKind::Suggested) {
        Some(ContextValue::StyledStrs(tips)) => tips,
        _ => Vec::new(),
    };
    tips.retain(|tip| !tip.to_string().contains("as a value"));
    let flag = error.get(ContextKind::InvalidArg).map(ToString::to_string);
    if action.is_some_and(|action| action == "run") && matches!(flag.as_deref(), Some("-c" | "--command")) {
        tips.push("to run a shell command, write: polylock run NAME -- sh -c 'COMMAND'".into());
    }
    if !tips.is_empty() {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
}

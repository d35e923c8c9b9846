//! What the user sees: exit codes, messages, tables and times.

pub(crate) mod advice;
pub(crate) mod exit;
pub(crate) mod features;
pub(crate) mod log;
pub(crate) mod screen;
pub(crate) mod secrets;
pub(crate) mod spinner;
pub(crate) mod stderr;
pub(crate) mod stdout;
pub(crate) mod table;
pub(crate) mod time;

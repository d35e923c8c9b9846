#![doc = include_str!("../README.md")]

mod backend;
mod clock;
mod clock_check;
mod document;
mod expiring_map;
mod format;
mod held_tokens;
mod options;
mod protocol;
mod renewals;
mod snapshot;
mod store;
#[doc(hidden)]
pub mod testing;

pub use self::{
    backend::DocumentBackend,
    document::{Document, Holder},
    options::StoreOptions,
    snapshot::{Occupant, Snapshot, Version},
    store::{Change, Outcome, Store, Watch},
};

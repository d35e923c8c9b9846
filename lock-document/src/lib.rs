#![doc = include_str!("../README.md")]

mod backend;
mod document;
mod options;
mod snapshot;
mod store;

pub use self::{
    backend::DocumentBackend,
    document::{Document, Holder},
    options::StoreOptions,
    snapshot::{Occupant, Snapshot, Version},
    store::{Change, Outcome, Store, Watch},
};

#![doc = include_str!("../README.md")]

#[doc(hidden)]
pub mod __private;
pub mod backend;
#[doc(hidden)]
pub mod deprecated;
pub mod events;
pub mod guarantees;
pub mod memory;
pub mod recipes;
pub mod state;
pub mod statistics;

mod duration;
mod engine;
mod engines;
mod error;
mod fencing;
mod guard;
mod lock;
mod locks;
mod loss;
mod name;
mod options;
mod outcome;
mod shell;

#[doc(hidden)]
pub use self::deprecated::*;
pub use self::{
    error::{Error, ErrorKind, Result},
    fencing::FencingToken,
    guard::Guard,
    lock::Lock,
    locks::Locks,
    loss::{Ended, Loss},
    name::Name,
    options::Options,
};

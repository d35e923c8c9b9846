//! The import paths that earlier releases used. They remain so that existing programs still compile.

pub use lock_core::{deprecated::*, memory};

#[cfg(feature = "etcd")]
pub use crate::backend::etcd;
#[cfg(feature = "file")]
pub use crate::backend::file;
#[cfg(feature = "mysql")]
pub use crate::backend::mysql;
#[cfg(feature = "redis")]
pub use crate::backend::redis;
#[cfg(feature = "zookeeper")]
pub use crate::backend::zookeeper;

#[doc(hidden)]
#[deprecated = "use `backend::drivers`"]
#[must_use]
pub const fn drivers() -> &'static [crate::backend::Driver] {
    crate::backend::drivers()
}

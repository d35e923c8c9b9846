//! A program that was written against a release keeps working.
//!
//! Each module is such a program, named after the number of its release. A new release adds a module. If one no longer
//! compiles or passes, change the library: `src/deprecated.rs` and `lock-core/src/deprecated.rs` keep the old names.
//!
//! A program is built only if the backends that it uses are enabled. None of them needs a server.
#![cfg(target_os = "linux")]
#![allow(deprecated, reason = "old programs use old names")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[cfg(all(
    feature = "etcd",
    feature = "file",
    feature = "memory",
    feature = "mysql",
    feature = "redis",
    feature = "zookeeper"
))]
mod v0_1_0;
#[cfg(all(
    feature = "etcd",
    feature = "file",
    feature = "memcached",
    feature = "memory",
    feature = "mysql",
    feature = "postgres",
    feature = "redis",
    feature = "zookeeper"
))]
mod v0_1_1;
#[cfg(all(
    feature = "etcd",
    feature = "memcached",
    feature = "memory",
    feature = "mysql",
    feature = "postgres",
    feature = "redis",
    feature = "s3",
    feature = "zookeeper"
))]
mod v0_1_2;
#[cfg(all(feature = "file", feature = "memory", feature = "s3"))]
mod v0_1_3;
#[cfg(all(feature = "file", feature = "memory"))]
mod v0_1_4;
#[cfg(feature = "memory")]
mod v0_1_5;
#[cfg(feature = "memory")]
mod v0_1_6;
mod v0_1_7;
#[cfg(feature = "memory")]
mod v0_1_8;
#[cfg(feature = "memory")]
mod v0_1_9;

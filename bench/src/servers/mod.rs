//! Everything that is specific to one kind of server.
//!
//! In each folder, `drivers` has the contenders other than polylock, and `probe` queries the server itself. They
//! implement the traits of [`contender`](crate::contender) and [`probe`](crate::probe), and
//! [`backends`](crate::backends) lists them.

#[cfg(feature = "etcd")]
pub(crate) mod etcd;
#[cfg(feature = "kubernetes")]
pub(crate) mod kubernetes;
#[cfg(feature = "mysql")]
pub(crate) mod mysql;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
#[cfg(feature = "redis")]
pub(crate) mod redis;
#[cfg(feature = "s3")]
pub(crate) mod s3;
#[cfg(feature = "zookeeper")]
pub(crate) mod zookeeper;

// The parts that several servers share.
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod lease_row;
pub(crate) mod login;
pub(crate) mod none;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod pool;
pub(crate) mod store;
#[cfg(any(feature = "etcd", feature = "redis", feature = "zookeeper"))]
mod stream;

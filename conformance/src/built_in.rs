//! The names that polylock's own network backends have in their guarantees.
//!
//! These backends follow more rules than the laws, so they get further cases.

pub(crate) const ETCD: &str = "etcd";
pub(crate) const MEMCACHED: &str = "memcached";
pub(crate) const MYSQL: &str = "MySQL, MariaDB";
pub(crate) const POSTGRES: &str = "PostgreSQL";
pub(crate) const REDIS: &str = "Redis";
pub(crate) const REDIS_QUORUM: &str = "Redis quorum";
pub(crate) const ZOOKEEPER: &str = "ZooKeeper";

pub(crate) const ALL: &[&str] =
    &[ETCD, "Kubernetes", MEMCACHED, MYSQL, POSTGRES, REDIS, REDIS_QUORUM, "S3", ZOOKEEPER];

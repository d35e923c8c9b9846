//! The backends, and what the tests of each need.

use crate::servers::{
    Part::{self, File, Program},
    Unpacked,
    conda::Server,
};

pub(crate) struct Backend {
    /// The backend's name on the command line. Its crate is `lock-NAME`.
    pub(crate) name: &'static str,
    /// The programs and files that the tests need, each with its Debian package.
    pub(crate) debian: &'static [(Part, &'static str)],
    /// The server from conda-forge, if Debian has none. `cargo xtask test` skips such a backend unless the command line
    /// names the backend.
    pub(crate) conda: Option<Server>,
    /// Further servers for `--full`, from other suites of Debian.
    pub(crate) unpacked: &'static [Unpacked],
    /// Further servers for `--full`, from conda-forge.
    pub(crate) further: &'static [Server],
}

/// The argument that selects the conformance suite on the long-term release of Oracle's MySQL, and its fixture's name.
pub(crate) const MYSQL_LTS: &str = "mysql-8.4";

pub(crate) const MYSQL_LTS_SERVER: Server =
    Server::new("mysql-server=8.4", MYSQL_LTS, "mysqld", "POLYLOCK_MYSQL_8_4");

const PLAIN: Backend = Backend { name: "", debian: &[], conda: None, unpacked: &[], further: &[] };

pub(crate) const ALL: &[Backend] = &[
    Backend { name: "memory", ..PLAIN },
    Backend { name: "file", ..PLAIN },
    Backend {
        name: "redis",
        debian: &[(Program("redis-server"), "redis-server")],
        unpacked: &[Unpacked::new(
            "valkey",
            include_str!("servers/valkey.sh"),
            "valkey-server",
            "POLYLOCK_VALKEY",
        )],
        further: &[
            Server::new("redis-server", "newest-redis-server", "redis-server", "POLYLOCK_NEWEST_REDIS"),
            Server::new("valkey-server", "newest-valkey-server", "valkey-server", "POLYLOCK_NEWEST_VALKEY"),
        ],
        ..PLAIN
    },
    Backend {
        name: "etcd",
        debian: &[(Program("etcd"), "etcd-server"), (Program("etcdctl"), "etcd-client")],
        unpacked: &[
            Unpacked::new("etcd-3.5", include_str!("servers/etcd35.sh"), "etcd", "POLYLOCK_ETCD"),
            Unpacked::new(
                "newest-etcd",
                include_str!("servers/newest_etcd.sh"),
                "etcd",
                "POLYLOCK_NEWEST_ETCD",
            ),
        ],
        ..PLAIN
    },
    Backend {
        name: "zookeeper",
        debian: &[
            (Program("javac"), "default-jdk-headless"),
            (File("/usr/share/java/zookeeper.jar"), "zookeeper"),
            (File("/usr/share/java/slf4j-simple.jar"), "libslf4j-java"),
            // Other lock clients, for the tests of mutual exclusion between them and polylock.
            (File("/usr/share/java/curator-recipes.jar"), "libcurator-recipes-java"),
            (File("/usr/share/java/curator-framework.jar"), "libcurator-framework-java"),
            (File("/usr/share/java/curator-client.jar"), "libcurator-client-java"),
            (File("/usr/lib/python3/dist-packages/kazoo/__init__.py"), "python3-kazoo"),
        ],
        ..PLAIN
    },
    Backend {
        name: "mysql",
        debian: &[
            (Program("mariadbd"), "mariadb-server-core"),
            (Program("mariadb"), "mariadb-client-core"),
            (Program("mariadb-dump"), "mariadb-client"),
            (File("/usr/lib/galera/libgalera_smm.so"), "galera-4"),
        ],
        // MySQL 9 comes from a Debian suite that changes often, so the package is sometimes unavailable.
        unpacked: &[Unpacked::new("mysql-9", include_str!("servers/mysql9.sh"), "mysqld", "POLYLOCK_MYSQLD")],
        further: &[MYSQL_LTS_SERVER],
        ..PLAIN
    },
    Backend {
        name: "postgres",
        // Look for `pg_ctlcluster` to detect a server. The server's own programs are not on the PATH, but in a folder
        // for each version.
        debian: &[
            (Program("pg_ctlcluster"), "postgresql"),
            (Program("pgbouncer"), "pgbouncer"),
            (Program("pgpool"), "pgpool2"),
        ],
        further: &[Server::new("postgresql", "newest-postgresql", "postgres", "POLYLOCK_NEWEST_POSTGRES")],
        ..PLAIN
    },
    Backend { name: "memcached", debian: &[(Program("memcached"), "memcached")], ..PLAIN },
    Backend {
        name: "kubernetes",
        debian: &[(Program("etcd"), "etcd-server"), (Program("curl"), "curl")],
        conda: Some(Server::new(
            "kubernetes-server",
            "kubernetes",
            "kube-apiserver",
            "POLYLOCK_KUBE_APISERVER",
        )),
        ..PLAIN
    },
    Backend {
        name: "s3",
        debian: &[(Program("curl"), "curl")],
        conda: Some(Server::new("minio-server", "minio", "minio", "POLYLOCK_MINIO")),
        // The tests expect polylock to refuse Garage, and SeaweedFS to fail `polylock check`.
        further: &[
            Server::new("garage", "garage", "garage", "POLYLOCK_GARAGE"),
            Server::new("seaweedfs=4.09", "seaweedfs", "weed", "POLYLOCK_SEAWEEDFS"),
        ],
        ..PLAIN
    },
];

pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|backend| backend.name)
}

/// Returns the backends with these names, or all backends if `names` is empty.
pub(crate) fn chosen(names: &[String]) -> impl Iterator<Item = &'static Backend> {
    ALL.iter().filter(|backend| names.is_empty() || names.iter().any(|name| name == backend.name))
}

/// Returns the names of the backends whose servers Debian lacks.
pub(crate) fn from_conda_forge() -> Vec<String> {
    ALL.iter().filter(|backend| backend.conda.is_some()).map(|backend| backend.name.into()).collect()
}

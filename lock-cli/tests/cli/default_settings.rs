//! A new user's first commands, on servers with their default settings.

mod full {
    use std::process::Stdio;

    use lock_conformance::servers::Untuned;

    use crate::support::{TestDir, polylock};

    fn the_first_commands_succeed(name: &'static str) {
        let (server, dir) = (Untuned::start(name).unwrap(), TestDir::new());
        for words in [&["check", "--url"][..], &["conformance"], &["bench", "--quick"]] {
            let mut command = polylock();
            command.args(words).arg(&server.url).current_dir(dir.path(""));
            let status = command.stdout(Stdio::inherit()).stderr(Stdio::inherit()).status().unwrap();
            assert!(status.success(), "{words:?}: {status}");
        }
    }

    macro_rules! test_each_server {
        ($($backend:ident: $($server:ident)*;)*) => {$(
            mod $backend {$(
                #[test]
                #[ignore = "slow: run `cargo xtask test --full`"]
                fn $server() {
                    super::the_first_commands_succeed(stringify!($server));
                }
            )*}
        )*};
    }

    test_each_server! {
        etcd: etcd;
        memcached: memcached;
        mysql: mariadb mysql;
        postgres: postgres;
        redis: redis;
        zookeeper: zookeeper;
    }
}

//! The standard backup and restore of each server, while clients use it. `cargo xtask test --full=backups` runs these.

mod clients;

use std::{
    fs::{self, File},
    path::Path,
    process::Command,
};

use lock_conformance::{
    Server, ServerAction,
    servers::{Etcd, Mysql, Postgres, Redis},
};

use self::clients::Clients;
use crate::support::{TestDir, text, with_options};

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", text(&output.stderr));
}

/// Replaces the files of a server while it is down.
fn while_down(server: &dyn Server, replace: impl FnOnce()) {
    server.act(ServerAction::Kill).unwrap();
    replace();
    server.act(ServerAction::Start).unwrap();
}

mod full {
    use super::*;

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn postgres() {
        let (server, dir) = (Postgres::start(&[]).unwrap(), TestDir::new());
        let programs = server.sql("SELECT setting FROM pg_config WHERE name = 'BINDIR'").unwrap();
        let tool = |name: &str| {
            let mut command = Command::new(Path::new(programs.trim()).join(name));
            command.current_dir(dir.path("")).args(["--username=postgres", "--dbname=locks", "--host"]);
            command.arg(server.socket_folder()).arg(format!("--port={}", server.address().port()));
            command
        };
        let mut clients = Clients::start(server.url(None));
        clients.during_backup(|| run(tool("pg_dump").args(["--format=custom", "--file=dump"])));
        clients.during_restore(|| run(tool("pg_restore").args(["--clean", "--if-exists", "dump"])));
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn mysql() {
        let (server, dir) = (Mysql::mariadb(&[]).unwrap(), TestDir::new());
        let (socket, dump) = (server.sql("SELECT @@socket").unwrap(), dir.path("dump"));
        let mut clients = Clients::start(server.url(None));
        clients.during_backup(|| {
            let mut command = Command::new("mariadb-dump");
            command.args(["--no-defaults", "--user=root", "--socket", socket.trim(), "locks"]);
            run(command.stdout(File::create(&dump).unwrap()));
        });
        clients.during_restore(|| {
            let output = server.client().arg("locks").stdin(File::open(&dump).unwrap()).output().unwrap();
            // The client repeats a failed statement, which can contain binary owners.
            let errors = String::from_utf8_lossy(&output.stderr);
            // As the manual warns, a running client can create a table or a row before the restore does.
            let is_overtaken =
                ["already exists", "Duplicate entry"].iter().any(|error| errors.contains(error));
            assert!(output.status.success() || is_overtaken, "{output:?}");
        });
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn redis() {
        let (data, dir) = (TestDir::new(), TestDir::new());
        let server = Redis::start(&["--dir", data.path("").to_str().unwrap()]).unwrap();
        let (port, dump) = (server.address().port().to_string(), dir.path("dump"));
        // Redis loads a snapshot only if it has no append-only file, and jobs must then accept the risk.
        let mut clients = Clients::start(with_options(&server.url(None), "accept=data-loss"));
        clients.during_backup(|| {
            run(Command::new("redis-cli").args(["-h", "127.0.0.1", "-p", &port, "--rdb"]).arg(&dump))
        });
        clients.during_restore(|| while_down(&server, || fs::rename(&dump, data.path("dump.rdb")).unwrap()));
        assert!(!server.command(&["INFO", "persistence"]).unwrap().contains("rdb_last_load_keys_loaded:0"));
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn etcd() {
        let (server, dir) = (Etcd::start().unwrap(), TestDir::new());
        let snapshot = dir.path("snapshot");
        let mut clients = Clients::start(server.url(None));
        clients.during_backup(|| run(server.etcdctl().args(["snapshot", "save"]).arg(&snapshot)));
        clients.during_restore(|| {
            while_down(&server, || {
                fs::remove_dir_all(server.data()).unwrap();
                run(server
                    .etcdctl()
                    .args(["snapshot", "restore"])
                    .arg(&snapshot)
                    .arg("--data-dir")
                    .arg(server.data()));
            });
        });
    }
}

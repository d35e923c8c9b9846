//! Runs the README's `cargo test` in the environments that other people have.

use std::{env, fs, net::TcpListener, process};

use crate::step::{Result, cargo, run, stdout_of, wrapped};

const TEST: &str = "test --no-fail-fast";

pub(super) fn check() -> Result {
    [with_little_shared_memory(), with_ignored_signals(), in_a_developers_shell()].into_iter().collect()
}

fn with_little_shared_memory() -> Result {
    let script = r#"mount -t tmpfs -o size=64m tmpfs /dev/shm && exec setpriv --inh-caps=-all --ambient-caps=-all "$@""#;
    let is_root = stdout_of(process::Command::new("id").arg("-u"))? == "0\n";
    let user: &[&str] = if is_root { &[] } else { &["--map-current-user", "--keep-caps"] };
    let options = [user, &["--mount", "sh", "-c", script, "-"]].concat();
    run("/dev/shm has 64 MB, as in Docker", &mut wrapped("unshare", &options, &cargo(TEST)))
}

fn with_ignored_signals() -> Result {
    run(
        "in the background, under nohup",
        &mut wrapped("env", &["--ignore-signal=HUP,INT,QUIT"], &cargo(TEST)),
    )
}

fn in_a_developers_shell() -> Result {
    // This listener stands for the developer's real server. The kernel queues any connection to it.
    let server = TcpListener::bind("127.0.0.1:0")?;
    server.set_nonblocking(true)?;
    let address = server.local_addr()?;
    let temporary = env::temp_dir().join(format!("polylock temporary files {}", process::id()));
    fs::create_dir(&temporary)?;

    let mut test = wrapped("sh", &["-c", r#"umask 002; ulimit -n 1024; exec "$@""#, "-"], &cargo(TEST));
    test.env("POLYLOCK_URL", format!("postgres://me@{address}/app")).env("TMPDIR", &temporary);
    test.env("PGHOSTADDR", "127.0.0.1").env("PGPORT", address.port().to_string());
    test.env("AWS_ENDPOINT_URL", format!("http://{address}"));
    test.envs([("RUST_LOG", "debug"), ("COLUMNS", "200"), ("CLICOLOR_FORCE", "1"), ("TZ", "Asia/Kolkata")]);
    let outcome = run("a developer's shell", &mut test);
    fs::remove_dir_all(temporary)?;
    if server.accept().is_ok() {
        return Err("a test connected to the server that the developer's variables name".into());
    }
    outcome
}

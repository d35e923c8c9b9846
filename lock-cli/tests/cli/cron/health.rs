//! `/healthz` answers promptly, and fails only if a restart would help.

use std::{io::Read, net::TcpStream, time::Duration};

use lock_conformance::{ServerAction, relay::Relay};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const FLAGS: [&str; 2] = ["--listen=127.0.0.1:0", "--ttl=1s"];

fn status(dir: &TestDir, path: &str) -> u16 {
    http::get(&http::address(dir), path).unwrap().0
}

/// Starts a replica with its URL in the environment, and also in the file `url`.
fn connected(url: &str, flags: &[&str]) -> (TestDir, Process) {
    let dir = TestDir::new();
    fs::write(dir.path("url"), url).unwrap();
    // Put the directory into the command, so that each replica's job has a different name.
    fs::write(dir.path("crontab"), format!("* * * * * * echo ran in {}", dir.path("").display())).unwrap();
    let replica = start(cron(url, &dir).args(FLAGS).args(flags), &dir);
    wait_for(&dir, "out", "ran");
    (dir, replica)
}

#[test]
fn the_probe_does_not_wait_until_idle_clients_time_out() {
    let dir = TestDir::new();
    let _replica = serve(&dir, "@yearly true", &FLAGS);
    let address = http::address(&dir);
    let idle = [(); 100].map(|()| TcpStream::connect(&address).unwrap());
    assert_eq!(status(&dir, "/healthz"), 200);
    let is_open = |mut connection: &TcpStream| {
        connection.set_nonblocking(true).unwrap();
        connection.read(&mut [0]).is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
    };
    assert_eq!(idle.iter().filter(|connection| is_open(connection)).count(), 63);
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn the_probe_fails_if_the_url_file_names_a_working_server_but_not_in_an_outage() {
    let (old, new) = (Redis::start(), Redis::start());
    let [(waiting, _first), (moved, _second)] = [(); 2].map(|()| connected(&old.url(), &["--url-file=url"]));
    fs::write(moved.path("url"), new.url()).unwrap();
    old.act(ServerAction::Kill);
    until("the probe fails", || status(&moved, "/healthz") == 503);
    wait_for(&moved, "err", "this replica needs a restart");
    assert_eq!([status(&waiting, "/metrics"), status(&waiting, "/healthz")], [503, 200]);
    old.act(ServerAction::Start);
    until("the probe recovers", || status(&moved, "/healthz") == 200);
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_new_password_needs_a_restart_only_if_the_old_one_is_in_the_environment() {
    let redis = Redis::start_with(Some("old"));
    let url = |password| format!("redis://:{password}@{}", redis.url().rsplit(['/', '@']).next().unwrap());
    let (with_file, _first) = connected(&url("old"), &["--url-file=url"]);
    let (with_variable, _second) = connected(&url("old"), &[]);
    redis.ask("CONFIG SET requirepass new\r\nCLIENT KILL USER default");
    until("the probe fails", || status(&with_variable, "/healthz") == 503);
    assert_eq!([status(&with_file, "/metrics"), status(&with_file, "/healthz")], [503, 200]);
    let before = with_file.read("out");
    fs::write(with_file.path("url"), url("new")).unwrap();
    until("the job runs again", || with_file.read("out") != before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server: run `cargo xtask test`"]
async fn a_server_that_is_too_slow_for_the_ttl_does_not_fail_the_probe() {
    let (redis, dir) = (Redis::start(), TestDir::new());
    let relay = Relay::through(redis.url().replace("redis://", ""), |mut client, mut server| async move {
        let mut request = Vec::with_capacity(65536);
        while client.read_buf(&mut request).await? > 0 {
            // Delay the request beyond its timeout, which is a sixth of the ttl.
            tokio::time::sleep(Duration::from_millis(250)).await;
            server.write_all(&request).await?;
            request.clear();
        }
        Ok(())
    });
    let relay = relay.await;
    fs::write(dir.path("crontab"), "@yearly true").unwrap();
    let _replica = start(cron(&format!("redis://{}", relay.address), &dir).args(FLAGS).arg("-v"), &dir);
    // The replica logs this at startup, and then at the start of each check in which its request has failed.
    until("three checks have ended", || dir.read("err").matches("using the locks of").count() >= 5);
    assert_eq!(status(&dir, "/healthz"), 200, "{}", dir.read("err"));
}

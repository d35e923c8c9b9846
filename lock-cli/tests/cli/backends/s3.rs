use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    thread,
    time::{Duration, SystemTime},
};

use lock_conformance::{Server, servers::Minio};
use serde_json::json;

use crate::support::{TestDir, hold_at, polylock, run_at, text};

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn run_behaves_as_on_the_file_backend() {
    super::runs_as_on_a_directory(&Minio::start().unwrap());
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn the_variables_of_aws_reach_the_same_jobs_as_a_url_with_keys() {
    let (dir, server) = (TestDir::new(), Minio::start().unwrap());
    let job = |url: &str| run_at(url, &dir.path(""), &["n", "--once", "v1", "--", "echo", "ran"]);
    let long_timeouts = "connect_timeout=30s&request_timeout=30s&ttl=5m";

    let mut first = job(&format!("s3://{}/suite?{long_timeouts}", Minio::BUCKET));
    first.env("AWS_ACCESS_KEY_ID", Minio::ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", Minio::SECRET_KEY);
    first.env("AWS_ENDPOINT_URL_S3", server.endpoint()).env_remove("AWS_SESSION_TOKEN");
    let second = job(&format!("{}&{long_timeouts}", server.url(None)));
    for (mut run, said) in [(first, "ran\n"), (second, "")] {
        let output = run.output().unwrap();
        assert!(output.status.success() && text(&output.stdout) == said, "{output:?}");
    }
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn no_variable_of_aws_moves_the_locks_of_a_url_in_silence() {
    let (dir, server) = (TestDir::new(), Minio::start().unwrap());
    let long_timeouts = "connect_timeout=30s&request_timeout=30s&ttl=5m";
    // Without the bucket in the path, the prefix is mistaken for the bucket.
    let url =
        format!("{}&{long_timeouts}", server.url(None).replace("/suite", &format!("/{}", Minio::BUCKET)));
    let _holder = hold_at(&url, &dir, "n");
    let second = |url: &str| {
        let mut run = run_at(url, &dir.path(""), &["n", "-n", "--", "echo", "ran"]);
        run.env("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true").output().unwrap()
    };
    let refused = second(&url);
    assert!(refused.stdout.is_empty() && text(&refused.stderr).contains("AWS_VIRTUAL_HOSTED"), "{refused:?}");
    let busy = second(&format!("{url}&bucket_in_endpoint=false"));
    assert!(busy.stdout.is_empty() && busy.status.code() == Some(75), "{busy:?}");

    let mut check = polylock();
    check.args(["check", &url.replace(&format!("endpoint={}&", server.endpoint()), "")]);
    let output = check.env("AWS_ENDPOINT_URL_S3", server.endpoint()).output().unwrap();
    assert!(text(&output.stdout).contains("risk: the endpoint comes from a variable"), "{output:?}");
}

/// The keys expire in four minutes, which is when object_store begins to refresh them before every request.
#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_lock_is_kept_with_valid_keys_while_the_service_that_issues_them_is_down() {
    for hangs in [false, true] {
        let (dir, server, service) =
            (TestDir::new(), Minio::start().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
        let (address, started) = (service.local_addr().unwrap(), dir.path("started"));
        let expiry = humantime::format_rfc3339(SystemTime::now() + Duration::from_secs(240));
        let (id, secret) = (Minio::ACCESS_KEY, Minio::SECRET_KEY);
        let keys = json!({ "AccessKeyId": id, "SecretAccessKey": secret, "Token": "", "Expiration": expiry.to_string() });
        thread::spawn(move || {
            let mut unanswered = Vec::new();
            for mut client in service.incoming().flatten() {
                BufReader::new(&client).lines().map_while(Result::ok).find(String::is_empty);
                match (started.exists(), hangs) {
                    (false, _) => drop(write!(client, "HTTP/1.0 200 OK\r\n\r\n{keys}")),
                    (true, false) => drop(write!(client, "HTTP/1.0 503 Service Unavailable\r\n\r\n")),
                    (true, true) => unanswered.push(client),
                }
            }
        });
        fs::write(dir.path("token"), "dummy").unwrap();
        let url = format!("s3://{}?endpoint={}&connect_timeout=30s&ttl=9s", Minio::BUCKET, server.endpoint());
        let mut run = run_at(&url, &dir.path(""), &["n", "--", "sh", "-c", "touch started; sleep 10"]);
        run.env("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("http://{address}/keys"));
        let output = run.env("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", dir.path("token")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}

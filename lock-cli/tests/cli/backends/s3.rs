use lock_conformance::{Server, servers::Minio};

use crate::support::{Place, run_at, text};

#[test]
fn a_run_is_as_on_a_directory() {
    super::runs_as_on_a_directory(&Minio::start().unwrap());
}

#[test]
fn the_variables_of_aws_reach_the_same_jobs_as_a_url_with_keys() {
    let (place, server) = (Place::new(), Minio::start().unwrap());
    let job = |url: &str| run_at(url, &place.path(""), &["n", "--once", "v1", "--", "echo", "ran"]);
    let patience = "connect_timeout=30s&request_timeout=30s&ttl=5m";

    let mut first = job(&format!("s3://{}/suite?{patience}", Minio::BUCKET));
    first.env("AWS_ACCESS_KEY_ID", Minio::ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", Minio::SECRET_KEY);
    first.env("AWS_ENDPOINT_URL_S3", server.endpoint()).env_remove("AWS_SESSION_TOKEN");
    let second = job(&format!("{}&{patience}", server.url(None)));
    for (mut run, said) in [(first, "ran\n"), (second, "")] {
        let output = run.output().unwrap();
        assert!(output.status.success() && text(&output.stdout) == said, "{output:?}");
    }
}

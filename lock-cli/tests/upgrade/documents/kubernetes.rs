//! A row of a sample is a Lease, without the metadata that the server adds.

use lock_conformance::{Server, servers::Kubernetes};
use serde_json::{Value, json};

use super::{expired, refreshed};
use crate::sample::{HELD, Sample, check_history, check_job};

const DOCUMENT: &str = "polylock/document";

#[test]
fn the_leases_of_0_1_2_open() {
    let (sample, server) = (Sample::read("0.1.2/kubernetes.txt"), Kubernetes::start().unwrap());
    let mut held = String::new();
    for row in sample.rows() {
        let mut lease: Value = serde_json::from_str(row[0]).unwrap();
        let document = lease["metadata"]["annotations"][DOCUMENT].as_str().unwrap().to_owned();
        lease["metadata"]["annotations"][DOCUMENT] = refreshed(&document).to_string().into();
        server.command(&["POST", &server.leases(), &lease.to_string()]).unwrap();
        if lease["metadata"]["name"] == HELD {
            held = document;
        }
    }
    let url = url(&server);
    sample.check_locks(&url, || {
        let patch = json!({ "metadata": { "annotations": { DOCUMENT: expired(&held).to_string() } } });
        server.command(&["PATCH", &format!("{}/{HELD}", server.leases()), &patch.to_string()]).unwrap();
    });
    check_history(&url);
    check_job(&url);
}

fn url(server: &Kubernetes) -> String {
    server.url(None) + "&connect_timeout=30s"
}

mod full {
    use super::*;
    use crate::{
        managed_jobs,
        side_by_side::{check_histories, check_jobs, check_locks},
        version::{V0_1_2, V0_1_3, V0_1_4, V0_1_5, Version},
    };

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn v0_1_2_runs_beside_this_version() {
        let server = Kubernetes::start().unwrap();
        let urls = [url(&server), url(&server) + "&prefix=app-"];
        check_locks(V0_1_2, &urls);
        check_jobs(V0_1_2, &urls);
        check_histories(V0_1_2, &urls[0]);
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn v0_1_3_runs_beside_this_version() {
        check_everything(V0_1_3);
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn v0_1_4_runs_beside_this_version() {
        check_everything(V0_1_4);
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn v0_1_5_runs_beside_this_version() {
        check_everything(V0_1_5);
    }

    fn check_everything(release: Version) {
        let server = Kubernetes::start().unwrap();
        let urls = [url(&server), url(&server) + "&prefix=app-"];
        check_locks(release, &urls);
        check_jobs(release, &urls);
        check_histories(release, &urls[0]);
        managed_jobs::check_side_by_side(release, &urls[0]);
    }
}

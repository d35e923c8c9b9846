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
        side_by_side::{check_jobs, check_locks},
        version::{Version, test_each_release},
    };

    test_each_release!(runs_beside_this_version);

    fn runs_beside_this_version(release: Version) {
        let server = Kubernetes::start().unwrap();
        let urls = [url(&server), url(&server) + "&prefix=app-"];
        check_locks(release, &urls);
        check_jobs(release, &urls);
    }
}

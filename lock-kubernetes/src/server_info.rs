//! What `polylock check` says about a cluster: its version, missing rights, and a missing namespace.

use hyper::Method;
use lock_core::{
    Result,
    backend::{Finding, ServerInfo},
};
use serde_json::{Value, json};

use crate::api::Api;

/// The verbs on Leases, whether locks need them, and what follows if they are missing.
const VERBS: &[(&str, bool, &str)] = &[
    ("get", true, "no lock can be acquired"),
    ("create", true, "a lock without a Lease cannot be acquired"),
    ("patch", true, "no lock can be acquired"),
    ("watch", false, "waiters poll"),
    ("list", false, "locks cannot be listed"),
];

pub(crate) async fn read(api: &Api) -> Result<ServerInfo> {
    let mut info = ServerInfo::new(version(api).await?, api.pool.as_ref().map(|pool| pool.tls_mode()));
    let namespace = &api.namespace;
    for &(verb, is_needed, consequence) in VERBS {
        if !may(api, verb).await? {
            let problem = format!(
                "the user may not {verb} all Leases of the namespace {namespace:?}, so {consequence}"
            );
            let finding = if is_needed { Finding::error } else { Finding::risk };
            info.findings.push(finding(problem, api.advice_to_grant(verb)));
        }
    }
    // Reading a namespace needs another right, but an attempt to create something names a missing one.
    let lease = json!({ "metadata": { "generateName": "polylock-check-" } });
    let answer = api.request(Method::POST, &format!("{}?dryRun=All", api.leases()), Some(&lease)).await?;
    if answer.lacks("namespaces") {
        let problem = format!("the namespace {namespace:?} does not exist");
        info.findings.push(Finding::error(problem, format!("kubectl create namespace {namespace}")));
    }
    Ok(info)
}

/// Asks for the version, which every user may do.
pub(crate) async fn version(api: &Api) -> Result<Option<String>> {
    let version: Value = api.parse(&api.request(Method::GET, "/version", None).await?, "get")?;
    Ok(version["gitVersion"]
        .as_str()
        .map(|version| format!("Kubernetes {}", version.trim_start_matches('v'))))
}

async fn may(api: &Api, verb: &str) -> Result<bool> {
    let request = json!({ "group": "coordination.k8s.io", "resource": "leases", "namespace": api.namespace, "verb": verb });
    let review = json!({ "spec": { "resourceAttributes": request } });
    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let review: Value = api.parse(&api.request(Method::POST, path, Some(&review)).await?, "create")?;
    Ok(review["status"]["allowed"] == true)
}

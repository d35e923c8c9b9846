//! What `polylock check` reports about a cluster: its version, missing permissions and other problems.

use hyper::Method;
use lock_core::{
    Result,
    backend::{Finding, ServerInfo},
};
use serde_json::Value;

use crate::{
    api::Api,
    page::{PAGE, Page},
};

/// Each entry has a verb on Leases, whether locking requires it, and what happens if the user lacks that permission.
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
        if !api.may(verb, "").await? {
            let problem = format!(
                "the user may not {verb} all Leases of the namespace {namespace:?}, so {consequence}"
            );
            let finding = if is_needed { Finding::error } else { Finding::risk };
            info.findings.push(finding(problem, api.advice_to_grant(verb)));
        }
    }
    info.findings.extend(check_creation(api).await?);
    info.findings.extend(check_times(api).await?);
    if api.pool.is_none() {
        let problem = "polylock uses your client, so no lock is renewed while your runtime is blocked";
        info.findings.push(Finding::risk(problem, "use `KubernetesOptions::config` instead of `client`"));
    }
    Ok(info)
}

/// Returns the server's version. The request needs no special permission.
async fn version(api: &Api) -> Result<Option<String>> {
    let version: Value = api.parse(&api.request(Method::GET, "/version", None).await?, "get")?;
    Ok(version["gitVersion"]
        .as_str()
        .map(|version| format!("Kubernetes {}", version.trim_start_matches('v'))))
}

async fn check_creation(api: &Api) -> Result<Option<Finding>> {
    let (answer, namespace) = (api.try_creating().await?, &api.namespace);
    Ok(if answer.lacks("namespaces") {
        let problem = format!("the namespace {namespace:?} does not exist");
        Some(Finding::error(problem, format!("kubectl create namespace {namespace}")))
    } else if answer.status.is_client_error() && !answer.lacks_permission() && !answer.is_outage() {
        let problem = format!("the server refuses a new Lease: {}", answer.message());
        Some(Finding::risk(
            problem,
            "allow it in the namespace's quota or policy, or stop all clients and move them to another namespace; \
             clients in different namespaces do not exclude each other",
        ))
    } else {
        None
    })
}

/// Looks for a Lease without write times. Only the first page is read, so that the check is fast in a large namespace.
async fn check_times(api: &Api) -> Result<Option<Finding>> {
    let answer = api.request(Method::GET, &format!("{}?limit={PAGE}", api.leases()), None).await?;
    let Ok(page) = api.parse::<Page>(&answer, "list") else { return Ok(None) };
    Ok(page.items.iter().find_map(|lease| lease.name_if_untimed()).map(|name| {
        let problem = format!(
            "the server has no write times for the Lease {name:?}, so after a crash only a client that waits for a whole \
             lease gets its lock"
        );
        Finding::risk(problem, "while no process uses it, create it again with a label; keep its annotations, or jobs that are done run \
             again")
    }))
}

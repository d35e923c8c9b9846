use std::{path::Path, time::Duration};

use lock_conformance::{Server, servers::Kubernetes, support::TIMEOUT};
use lock_core::{
    Error, ErrorKind, Name,
    backend::{Claim, Owner},
};
use lock_kubernetes::{
    KubernetesBackend, KubernetesOptions,
    kube::{Config, config::Kubeconfig},
};
use serde_json::{Value, json};

pub(crate) fn namespace() -> Kubernetes {
    Kubernetes::shared().unwrap()
}

pub(crate) fn with_kubeconfig(path: &Path) -> KubernetesOptions {
    KubernetesOptions::new().kubeconfig(path).connect_timeout(TIMEOUT).skew(Duration::ZERO)
}

pub(crate) fn options(server: &Kubernetes, token: &str) -> KubernetesOptions {
    with_kubeconfig(&server.kubeconfig(token, None).unwrap())
}

/// Returns the configuration for an application's own client.
pub(crate) fn config(server: &Kubernetes) -> Config {
    // An application with two rustls providers must choose one. Ignore the error if another test has already done so.
    #[allow(deprecated, reason = "rustls prefers aws-lc-rs, but polylock uses ring")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let kubeconfig =
        Kubeconfig::read_from(server.kubeconfig(Kubernetes::ADMIN_TOKEN, None).unwrap()).unwrap();
    let mut config = Config::try_from(kubeconfig).unwrap();
    (config.default_retry, config.proxy_url) = (false, None);
    config
}

pub(crate) async fn connect(options: KubernetesOptions) -> KubernetesBackend {
    KubernetesBackend::connect(options).await.unwrap()
}

pub(crate) async fn admin(server: &Kubernetes) -> KubernetesBackend {
    connect(options(server, Kubernetes::ADMIN_TOKEN)).await
}

pub(crate) fn name(name: &str) -> Name {
    Name::new(name).unwrap()
}

/// Returns a claim whose lease outlasts the test.
pub(crate) fn claim(lock: &str) -> Claim {
    claim_for(lock, 600)
}

pub(crate) fn claim_for(lock: &str, seconds: u64) -> Claim {
    Claim::new(name(lock), Owner::random().unwrap(), Duration::from_secs(seconds))
}

pub(crate) fn request(server: &Kubernetes, method: &str, path: &str, body: &Value) -> Value {
    serde_json::from_str(&server.command(&[method, path, &body.to_string()]).unwrap()).unwrap()
}

pub(crate) fn lease(server: &Kubernetes, lease: &str) -> Value {
    serde_json::from_str(&server.command(&["GET", &format!("{}/{lease}", server.leases())]).unwrap()).unwrap()
}

/// Gives a user further verbs on the Leases of the namespace, and waits until the server applies them.
pub(crate) async fn grant(server: &Kubernetes, user: &str, verbs: &[&str]) {
    let (path, name) =
        (format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{}", server.namespace()), verbs[0]);
    let rule = json!({ "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs });
    request(
        server,
        "POST",
        &format!("{path}/roles"),
        &json!({ "metadata": { "name": name }, "rules": [rule] }),
    );
    let binding = json!({
        "metadata": { "name": name },
        "roleRef": { "kind": "Role", "name": name },
        "subjects": [{ "kind": "User", "name": user }],
    });
    request(server, "POST", &format!("{path}/rolebindings"), &binding);
    until_allowed(server, user, name).await;
}

pub(crate) async fn until_allowed(server: &Kubernetes, user: &str, verb: &str) {
    let wish = json!({ "group": "coordination.k8s.io", "resource": "leases", "namespace": server.namespace(), "verb": verb });
    let review = json!({ "spec": { "user": user, "resourceAttributes": wish } });
    let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    eventually("the role applies", async || {
        request(server, "POST", path, &review)["status"]["allowed"] == true
    })
    .await;
}

/// Polls until the condition holds. The timeout allows for a program that starts slowly on a busy machine.
pub(crate) async fn eventually(what: &str, mut is_true: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !is_true().await {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(4 * TIMEOUT, poll).await.unwrap_or_else(|_| panic!("did not happen: {what}"));
}

#[track_caller]
pub(crate) fn assert_error(error: &Error, kind: ErrorKind, text: &str) {
    assert!(error.kind() == kind && error.to_string().contains(text), "{error:?}");
    assert!(!format!("{error:?}").contains("s3cr3t"), "{error:?}");
}

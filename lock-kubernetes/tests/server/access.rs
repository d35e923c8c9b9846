//! Permissions, and the errors that report a missing permission.

use std::{fs, path::Path};

use lock_conformance::{
    Server,
    servers::Kubernetes,
    support::{TIMEOUT, held},
};
use lock_core::{
    ErrorKind, Locks,
    backend::{Backend, TlsMode},
};
use lock_kubernetes::KubernetesBackend;
use serde_json::json;

use crate::support::{
    admin, assert_error, claim, connect, eventually, grant, name, namespace, options, request, until_allowed,
};

#[tokio::test]
async fn each_missing_verb_is_named() {
    let server = namespace();
    let app = connect(options(&server, Kubernetes::APP_TOKEN)).await;
    let missing = async || {
        let findings = app.server_info().await.unwrap().findings.into_iter();
        findings
            .map(|f| format!("{} {}", f.remedy.split('`').nth(1).unwrap(), f.is_error))
            .collect::<Vec<_>>()
    };
    assert_eq!(missing().await, ["get true", "create true", "patch true", "watch false", "list false"]);
    for verb in ["get", "create", "patch"] {
        let error = app.acquire(&claim("a")).await.unwrap_err();
        assert_error(&error, ErrorKind::Denied, &format!("grant the verb `{verb}`"));
        grant(&server, "app", &[verb]).await;
    }
    held(&app, &claim("a")).await;
    assert_error(&app.names("").await.unwrap_err(), ErrorKind::Denied, "grant the verb `list`");
    assert_eq!(missing().await, ["watch false", "list false"]);
}

#[tokio::test]
async fn the_refusal_of_a_verb_that_has_worked_is_transient() {
    let server = namespace();
    grant(&server, "app", &["get"]).await;
    let app = connect(options(&server, Kubernetes::APP_TOKEN)).await;
    app.status(&name("a")).await.unwrap();
    let roles = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{}/roles", server.namespace());
    request(&server, "PATCH", &format!("{roles}/get"), &json!({ "rules": [] }));
    eventually("the permission is revoked", async || app.status(&name("a")).await.is_err()).await;
    assert_error(&app.status(&name("a")).await.unwrap_err(), ErrorKind::Unavailable, "grant the verb `get`");
    assert_error(&app.names("").await.unwrap_err(), ErrorKind::Denied, "grant the verb `list`");
}

#[tokio::test]
async fn the_refusal_of_a_lease_that_the_role_does_not_name_is_final() {
    let server = namespace();
    grant(&server, "app", &["get"]).await;
    let app = connect(options(&server, Kubernetes::APP_TOKEN)).await;
    let role = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{}/roles/get", server.namespace());
    let rule =
        json!({ "apiGroups": ["*"], "resources": ["leases"], "resourceNames": ["a"], "verbs": ["get"] });
    request(&server, "PATCH", &role, &json!({ "rules": [rule] }));
    eventually("the role is narrowed", async || app.status(&name("b")).await.is_err()).await;
    app.status(&name("a")).await.unwrap();
    assert_error(&app.status(&name("b")).await.unwrap_err(), ErrorKind::Denied, "grant the verb `get`");
}

#[tokio::test]
async fn a_lease_without_times_and_a_namespace_that_is_being_deleted_are_reported() {
    let server = namespace();
    let backend = admin(&server).await;
    request(&server, "POST", &server.leases(), &json!({ "metadata": { "name": "empty" } }));
    held(&backend, &claim("empty")).await;
    server.command(&["DELETE", &format!("/api/v1/namespaces/{}", server.namespace())]).unwrap();
    for words in ["no write times for the Lease \"empty\"", "being terminated"] {
        eventually(words, async || {
            backend.server_info().await.unwrap().findings.iter().any(|found| found.problem.contains(words))
        })
        .await;
    }
}

#[tokio::test]
async fn a_waiter_that_may_not_watch_gets_the_lock() {
    let server = namespace();
    grant(&server, "app", &["get", "patch"]).await;
    let (holder, first) = (admin(&server).await, claim("a"));
    held(&holder, &first).await;
    let locks = Locks::new(connect(options(&server, Kubernetes::APP_TOKEN)).await).unwrap();
    let lock = locks.lock("a").unwrap();
    let release = async {
        lock_conformance::support::until("a second try", || locks.statistics().acquire.requests >= 2).await;
        holder.release(&first).await.unwrap();
    };
    assert!(tokio::join!(lock.acquire_within(2 * TIMEOUT), release).0.is_ok());
}

#[tokio::test]
async fn a_missing_namespace_is_named() {
    let backend = connect(options(&namespace(), Kubernetes::ADMIN_TOKEN).namespace("nowhere").unwrap()).await;
    let problem = "the namespace \"nowhere\" does not exist";
    assert_error(&backend.acquire(&claim("a")).await.unwrap_err(), ErrorKind::InvalidInput, problem);
    assert_error(&backend.status(&name("a")).await.unwrap_err(), ErrorKind::InvalidInput, problem);
    assert_error(&backend.names("").await.unwrap_err(), ErrorKind::InvalidInput, problem);
    let findings = backend.server_info().await.unwrap().findings;
    assert!(matches!(&findings[..], [one] if one.problem == problem && one.is_error), "{findings:?}");
}

#[tokio::test]
async fn a_wrong_token_is_denied_when_connecting() {
    let error = KubernetesBackend::connect(options(&namespace(), "s3cr3t")).await.unwrap_err();
    assert_error(&error, ErrorKind::Denied, "does not accept the credentials");
}

#[tokio::test]
async fn the_manifests_in_deploy_are_valid_and_grant_every_permission() {
    let server = namespace();
    let namespace = server.namespace();
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/kubernetes-leases.yaml");
    for object in fs::read_to_string(file).unwrap().split("\n---\n") {
        let field = |name: &str| object.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        let (version, kind) = (field("apiVersion: "), field("kind: ").to_lowercase());
        let root = if version == "v1" { "api" } else { "apis" };
        let path = format!("/{root}/{version}/namespaces/{namespace}/{kind}s?fieldValidation=Strict");
        server.command(&["POST", &path, object]).unwrap();
    }
    let deployment = format!("/apis/apps/v1/namespaces/{namespace}/deployments/scheduler");
    let pod = &request(&server, "PATCH", &deployment, &json!({}))["spec"]["template"]["spec"];
    let account = pod["serviceAccountName"].as_str().unwrap();
    let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token");
    let token = request(&server, "POST", &path, &json!({}));
    until_allowed(&server, &format!("system:serviceaccount:{namespace}:{account}"), "get").await;

    let backend = connect(options(&server, token["status"]["token"].as_str().unwrap())).await;
    let info = backend.server_info().await.unwrap();
    assert_eq!(info.version, Some(format!("Kubernetes {}", server.version().unwrap())));
    assert_eq!((info.tls, info.findings), (Some(TlsMode::Verify), vec![]));
    held(&backend, &claim("a")).await;
    assert_eq!(backend.names("").await.unwrap(), [name("a")]);
    assert!(!server.command(&["GET", &server.leases()]).unwrap().contains("polylock-check"));
}

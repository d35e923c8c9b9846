//! How the cluster is found, and the ways to log in.

use std::{env, fs, path::Path, process::Command, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use lock_conformance::{
    Server,
    servers::Kubernetes,
    support::{TIMEOUT, held},
};
use lock_core::{
    ErrorKind,
    backend::{Backend, TlsMode},
};
use lock_kubernetes::{KubernetesBackend, KubernetesOptions};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

use crate::support::{
    admin, assert_error, claim, connect, eventually, grant, lease, name, namespace, with_kubeconfig,
};

/// The environment variable that marks a child process in which one test runs again.
const IN_CHILD: &str = "POLYLOCK_TEST_IN_CHILD";

fn passes(child: &mut Command) {
    let output = child.env(IN_CHILD, "1").output().unwrap();
    assert!(
        output.status.success() && String::from_utf8_lossy(&output.stdout).contains(" 1 passed;"),
        "{output:?}"
    );
}

/// Returns options that use the administrator's kubeconfig, as edited by `change`.
fn changed(server: &Kubernetes, change: impl FnOnce(&mut Value)) -> KubernetesOptions {
    let path = server.kubeconfig(Kubernetes::ADMIN_TOKEN, None).unwrap();
    let mut kubeconfig = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    change(&mut kubeconfig);
    fs::write(&path, format!("{kubeconfig:#}")).unwrap();
    with_kubeconfig(&path)
}

fn as_user(server: &Kubernetes, user: Value) -> KubernetesOptions {
    changed(server, |kubeconfig| kubeconfig["users"][0]["user"] = user)
}

fn with_cluster(server: &Kubernetes, field: &str, value: Value) -> KubernetesOptions {
    changed(server, |kubeconfig| kubeconfig["clusters"][0]["cluster"][field] = value)
}

/// Returns a user whose login plugin prints this status, and exits with this code.
fn plugin(status: &Value, code: u8) -> Value {
    let version = "client.authentication.k8s.io/v1";
    let output = json!({ "apiVersion": version, "kind": "ExecCredential", "status": status }).to_string();
    let arguments = json!(["-c", format!("printf %s \"$0\"; exit {code}"), output]);
    json!({ "exec": { "apiVersion": version, "command": "sh", "args": arguments, "interactiveMode": "Never" } })
}

/// Returns a user whose login plugin runs a script in a folder, and then prints a token that expires in the year
/// `$year`. By default the token has already expired, so each request runs the plugin.
fn scripted_plugin(folder: &Path, script: &str) -> Value {
    let status = json!({ "token": Kubernetes::ADMIN_TOKEN, "expirationTimestamp": "YEAR-01-01T00:00:00Z" });
    let mut user = plugin(&status, 0);
    user["exec"]["args"][1] =
        format!("cd {folder:?}; year=2000; {script}; printf '%s\\n' \"$0\" | sed s/YEAR/$year/").into();
    user
}

#[tokio::test]
async fn an_authority_without_a_certificate_is_named_and_the_server_is_not_blamed() {
    let (server, empty) = (namespace(), tempfile::NamedTempFile::new().unwrap());
    let options = changed(&server, |kubeconfig| {
        let cluster = &mut kubeconfig["clusters"][0]["cluster"];
        *cluster = json!({ "server": cluster["server"], "certificate-authority": empty.path() });
    });
    let error = KubernetesBackend::connect(options).await.unwrap_err();
    assert!(error.to_string().contains("`certificate-authority` contains no certificate"), "{error}");
}

#[tokio::test]
async fn a_url_must_name_its_namespace_outside_a_pod() {
    let server = namespace();
    let url =
        lock_conformance::Server::url(&server, None).replace(&format!(":{}?", server.namespace()), ":?");
    let options = KubernetesOptions::from_url(lock_core::backend::Url::parse(&url).unwrap()).unwrap();
    let error = KubernetesBackend::connect(options).await.unwrap_err().to_string();
    assert!(error.contains(&format!("write kubernetes:{}", server.namespace())), "{error}");
}

#[tokio::test]
async fn the_context_chooses_the_namespace_unless_the_options_do() {
    let (first, second) = (namespace(), namespace());
    let context = json!({ "cluster": "test", "user": "test", "namespace": second.namespace() });
    let options = changed(&first, |kubeconfig| {
        kubeconfig["contexts"].as_array_mut().unwrap().push(json!({ "name": "second", "context": context }));
    });
    held(&connect(options.clone()).await, &claim("current")).await;
    let options = options.context("second");
    held(&connect(options.clone()).await, &claim("named")).await;
    held(&connect(options.namespace(first.namespace()).unwrap()).await, &claim("overruled")).await;
    assert_eq!(admin(&first).await.names("").await.unwrap().len(), 2);
    assert_eq!(admin(&second).await.names("").await.unwrap(), [name("named")]);
}

#[tokio::test]
async fn every_login_works_and_installs_no_provider_of_rustls() {
    let server = namespace();
    if env::var_os(IN_CHILD).is_none() {
        // Run the test in a child process, because other tests install a rustls provider. The child uses the server of
        // this process.
        let mut child = Command::new(env::current_exe().unwrap());
        return passes(
            child.args(["--exact", "kubeconfig::every_login_works_and_installs_no_provider_of_rustls"]),
        );
    }
    grant(&server, "client", &["get", "create", "patch"]).await;
    let (files, token) =
        (["client.pem", "client.key"].map(|file| server.certificate(file)), Kubernetes::ADMIN_TOKEN);
    let [certificate, key] = files.clone().map(|file| fs::read_to_string(file).unwrap());
    let data = [&certificate, &key].map(|pem| BASE64_STANDARD.encode(pem));
    let missing = json!({ "apiVersion": "client.authentication.k8s.io/v1", "command": "no-such-plugin" });
    for (lock, user) in [
        ("files", json!({ "client-certificate": files[0], "client-key": files[1] })),
        ("data", json!({ "client-certificate-data": data[0], "client-key-data": data[1] })),
        ("plugin", plugin(&json!({ "token": token }), 0)),
        (
            "missing-plugin",
            json!({ "client-certificate": files[0], "client-key": files[1], "exec": missing }),
        ),
    ] {
        held(&connect(as_user(&server, user)).await, &claim(lock)).await;
    }

    let folder = tempfile::tempdir().unwrap();
    let mut both = scripted_plugin(folder.path(), "touch ran; year=2999");
    both["client-certificate"] = json!(files[0]);
    both["client-key"] = json!(files[1]);
    held(&connect(as_user(&server, both)).await, &claim("both")).await;
    assert!(folder.path().join("ran").exists(), "an installed plugin runs although there is a certificate");

    let user = plugin(&json!({ "clientCertificateData": certificate, "clientKeyData": key }), 0);
    held(&connect(as_user(&server, user)).await, &claim("certificate-of-a-plugin")).await;
    let unverified = changed(&server, |kubeconfig| {
        let server = kubeconfig["clusters"][0]["cluster"]["server"].take();
        kubeconfig["clusters"][0]["cluster"] = json!({ "server": server, "insecure-skip-tls-verify": true });
    });
    assert_eq!(connect(unverified).await.server_info().await.unwrap().tls, Some(TlsMode::Encrypt));
    assert!(rustls::crypto::CryptoProvider::get_default().is_none());
}

#[tokio::test]
async fn a_client_certificate_of_version_1_is_accepted() {
    let (server, folder) = (namespace(), tempfile::tempdir().unwrap());
    let [authority, authority_key, key] =
        ["ca.pem", "ca.key", "client.key"].map(|file| server.certificate(file));
    let script = format!(
        "openssl req -new -key {key:?} -subj /CN=me/O=system:masters \
         | openssl x509 -req -CA {authority:?} -CAkey {authority_key:?} -set_serial 2 -out me.pem"
    );
    assert!(Command::new("sh").args(["-c", &script]).current_dir(&folder).output().unwrap().status.success());
    let user = json!({ "client-certificate": folder.path().join("me.pem"), "client-key": key });
    held(&connect(as_user(&server, user)).await, &claim("a")).await;
}

#[tokio::test]
async fn tokens_are_chosen_and_trimmed_as_kubectl_does() {
    let (server, file, token) =
        (namespace(), tempfile::NamedTempFile::new().unwrap(), Kubernetes::ADMIN_TOKEN);
    fs::write(&file, format!("{token}\n")).unwrap();
    let yaml = json!({ "exec": { "command": "echo", "args": [format!("status:\n  token: {token}")] } });
    let empty = ["tokenFile", "client-certificate", "client-key-data", "username", "password", "as"];
    let mut with_empty_fields: Value = empty.into_iter().map(|field| (field, "")).collect();
    with_empty_fields["token"] = token.into();
    for user in [
        json!({ "token": "old", "tokenFile": file.path() }),
        json!({ "token": "", "tokenFile": file.path() }),
        json!({ "token": token, "tokenFile": "missing" }),
        json!({ "token": token, "exec": { "command": "false" } }),
        plugin(&json!({ "token": format!("{token}\n") }), 0),
        yaml,
        with_empty_fields,
    ] {
        let connected = KubernetesBackend::connect(as_user(&server, user.clone())).await;
        connected.unwrap_or_else(|error| panic!("{user}: {error}")).names("").await.unwrap();
    }
}

/// The test runs again in a child process that has its own `KUBECONFIG`, and lines on its standard input.
#[tokio::test]
async fn files_are_merged_as_kubectl_does_and_a_plugin_gets_no_input() {
    const INPUT: &str = "a line for the program\n";
    if env::var_os(IN_CHILD).is_some() {
        held(&connect(KubernetesOptions::new().connect_timeout(TIMEOUT)).await, &claim("merged")).await;
        return assert_eq!(std::io::read_to_string(std::io::stdin()).unwrap(), INPUT);
    }
    let (server, folder) = (namespace(), tempfile::tempdir().unwrap());
    let [missing, first, input] = ["missing", "first", "input"].map(|file| folder.path().join(file));
    let mut user = scripted_plugin(folder.path(), "cat > eaten");
    user["exec"]["interactiveMode"] = "IfAvailable".into();
    let users = json!([{ "name": "test", "user": user }]);
    fs::write(&first, json!({ "current-context": "", "users": users }).to_string()).unwrap();
    fs::write(&input, INPUT).unwrap();
    let files = env::join_paths([missing, first, server.kubeconfig("overruled", None).unwrap()]).unwrap();
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["--exact", "kubeconfig::files_are_merged_as_kubectl_does_and_a_plugin_gets_no_input"]);
    passes(child.env("KUBECONFIG", files).stdin(fs::File::open(input).unwrap()));
    assert!(lease(&server, "merged")["spec"]["holderIdentity"].is_string());
}

#[tokio::test]
async fn an_unusable_setting_is_named_without_its_secrets() {
    use ErrorKind::{Denied, InvalidInput, Unsupported};

    let server = namespace();
    let key = json!({ "client-certificate": server.certificate("client.pem"), "client-key-data": "s3cr3t!" });
    let other_authority = json!(server.certificate("client.pem"));
    let token_file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&token_file, "s3cr3t\nmore").unwrap();
    for (options, kind, text) in [
        (as_user(&server, json!({ "tokenFile": token_file.path() })), InvalidInput, "line break"),
        (with_kubeconfig(&server.certificate("absent")), InvalidInput, "cannot read the kubeconfig"),
        (changed(&server, |all| all["users"] = json!("s3cr3t")), InvalidInput, "not valid in line"),
        (changed(&server, |_| {}).context("other"), InvalidInput, "no context \"other\""),
        (as_user(&server, json!({ "token": "s3cr3t\nmore" })), InvalidInput, "line break"),
        (as_user(&server, plugin(&json!({ "token": "s3cr3t\nmore" }), 0)), InvalidInput, "line break"),
        (as_user(&server, plugin(&json!({}), 0)), Denied, "neither a token nor a certificate"),
        (as_user(&server, key), InvalidInput, "`client-key-data` is not Base64"),
        (as_user(&server, plugin(&json!({ "token": "s3cr3t" }), 3)), Denied, "exit status: 3"),
        (with_cluster(&server, "tls-server-name", json!("other")), Denied, "for another name"),
        (with_cluster(&server, "certificate-authority", other_authority), Denied, "not trusted"),
        (with_cluster(&server, "proxy-url", json!("socks5://me:s3cr3t@127.0.0.1")), Unsupported, "http://"),
    ] {
        assert_error(&KubernetesBackend::connect(options).await.unwrap_err(), kind, text);
    }
}

#[tokio::test]
async fn the_proxy_of_the_kubeconfig_is_used() {
    let (server, listener) = (namespace(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (address, url) =
        (server.wire().unwrap(), format!("http://me:secret@{}", listener.local_addr().unwrap()));
    let proxy = tokio::spawn(async move {
        let (mut client, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
        while !head.ends_with("\r\n\r\n") && client.read_line(&mut head).await.unwrap() > 0 {}
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        let _ =
            tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(address).await.unwrap()).await;
        head
    });
    held(&connect(with_cluster(&server, "proxy-url", json!(url))).await, &claim("a")).await;
    let head = tokio::time::timeout(TIMEOUT, proxy).await.unwrap().unwrap();
    assert!(head.starts_with(&format!("CONNECT {address} ")) && head.contains("bWU6c2VjcmV0"), "{head}");
}

/// The test runs again in a process that sees the files and variables of a pod, all of which name the test's server.
#[tokio::test]
#[ignore = "needs namespaces"]
async fn a_pod_needs_no_options() {
    if env::var_os(IN_CHILD).is_some() {
        held(&connect(KubernetesOptions::new().connect_timeout(TIMEOUT)).await, &claim("of-a-pod")).await;
        return;
    }
    let (server, home) = (namespace(), tempfile::tempdir().unwrap());
    fs::write(home.path().join("token"), Kubernetes::ADMIN_TOKEN).unwrap();
    fs::write(home.path().join("namespace"), server.namespace()).unwrap();
    fs::copy(server.certificate("ca.pem"), home.path().join("ca.crt")).unwrap();
    let start = "mount -t tmpfs none /var/run && mkdir -p /var/run/secrets/kubernetes.io \
        && ln -s \"$HOME\" /var/run/secrets/kubernetes.io/serviceaccount \
        && exec \"$0\" --ignored --exact kubeconfig::a_pod_needs_no_options";
    let mut pod = Command::new("unshare");
    pod.args(["--map-root-user", "--mount", "sh", "-c"]);
    pod.arg(start).arg(env::current_exe().unwrap()).env("HOME", home.path());
    pod.env_remove("KUBECONFIG").env("KUBERNETES_SERVICE_HOST", "127.0.0.1");
    passes(pod.env("KUBERNETES_SERVICE_PORT", server.wire().unwrap().port().to_string()));
    assert!(lease(&server, "of-a-pod")["spec"]["holderIdentity"].is_string());
}

#[tokio::test]
async fn a_failed_refresh_is_named_without_its_secrets() {
    let (server, folder) = (namespace(), tempfile::tempdir().unwrap());
    let user = scripted_plugin(folder.path(), "if [ -e fail ]; then echo s3cr3t; exit 3; fi");
    let backend = connect(as_user(&server, user)).await;
    fs::write(folder.path().join("fail"), "").unwrap();
    assert_error(&backend.names("").await.unwrap_err(), ErrorKind::Unavailable, "ended with exit status: 3");
}

#[tokio::test]
async fn a_refresh_outlasts_the_request_that_began_it() {
    let (server, folder) = (namespace(), tempfile::tempdir().unwrap());
    let [slow, hold, runs] = ["slow", "hold", "runs"].map(|file| folder.path().join(file));
    let script = "if [ -e slow ]; then year=2999; echo >> runs; while [ -e hold ]; do sleep 0.05; done; fi";
    let backend = connect(as_user(&server, scripted_plugin(folder.path(), script))).await;
    fs::write(&slow, "").unwrap();
    fs::write(&hold, "").unwrap();
    tokio::select! {
        names = backend.names("") => panic!("did not wait for the plugin: {names:?}"),
        () = eventually("the plugin runs", async || runs.exists()) => {}
    }
    fs::remove_file(hold).unwrap();
    backend.names("").await.unwrap();
    assert_eq!(fs::read_to_string(runs).unwrap(), "\n");
}

#[tokio::test]
async fn requests_do_not_wait_for_the_refresh_of_a_token_that_is_still_valid() {
    let (server, folder) = (namespace(), tempfile::tempdir().unwrap());
    let [hold, hangs] = ["hold", "hangs"].map(|file| folder.path().join(file));
    let end = jiff::Timestamp::now() + Duration::from_secs(10);
    let mut user = scripted_plugin(folder.path(), "while [ -e hold ]; do touch hangs; sleep 0.05; done");
    let status = json!({ "token": Kubernetes::ADMIN_TOKEN, "expirationTimestamp": end.to_string() });
    user["exec"]["args"][2] = json!({ "status": status }).to_string().into();
    let backend = connect(as_user(&server, user)).await;
    fs::write(&hold, "").unwrap();
    eventually("a request is answered while the plugin hangs", async || {
        let was_hanging = hangs.exists();
        backend.names("").await.unwrap();
        was_hanging
    })
    .await;
}

#[tokio::test]
async fn a_plugin_that_hangs_is_given_up_when_connecting() {
    let (server, folder) = (namespace(), tempfile::tempdir().unwrap());
    fs::write(folder.path().join("hold"), "").unwrap();
    let user = scripted_plugin(folder.path(), "echo $$ > pid; while [ -e hold ]; do sleep 0.05; done");
    let connecting =
        KubernetesBackend::connect(as_user(&server, user).connect_timeout(Duration::from_secs(1)));
    let error = tokio::time::timeout(TIMEOUT, connecting).await.unwrap().unwrap_err();
    assert_error(&error, ErrorKind::Timeout, "login plugin has not ended");
    let is_alive = Command::new("sh").args(["-c", "kill -0 $(cat pid)"]).current_dir(&folder).output();
    assert!(!is_alive.unwrap().status.success(), "the plugin still runs");
}

#[tokio::test]
async fn a_kubeconfig_and_the_files_that_it_names_have_a_size_limit() {
    let folder = tempfile::tempdir().unwrap();
    let (path, large) = (folder.path().join("config"), folder.path().join("large"));
    fs::File::create(&large).unwrap().set_len(17 * 1024 * 1024).unwrap();
    let is_refused = async |path: &Path| {
        let error = KubernetesBackend::connect(with_kubeconfig(path)).await.unwrap_err().to_string();
        assert!(error.contains("large\"") && error.contains("is larger than"), "{error}");
    };
    is_refused(&large).await;
    let identity = json!({ "client-certificate": "large", "client-key": "large" });
    for (mut cluster, user) in [
        (json!({ "certificate-authority": "large" }), json!({})),
        (json!({}), json!({ "tokenFile": "large" })),
        (json!({}), identity.clone()),
        (json!({ "insecure-skip-tls-verify": true }), identity),
    ] {
        cluster["server"] = "https://127.0.0.1:1".into();
        let kubeconfig = json!({
            "current-context": "it",
            "contexts": [{ "name": "it", "context": { "cluster": "it", "user": "it" } }],
            "clusters": [{ "name": "it", "cluster": cluster }],
            "users": [{ "name": "it", "user": user }],
        });
        fs::write(&path, kubeconfig.to_string()).unwrap();
        is_refused(&path).await;
    }
}

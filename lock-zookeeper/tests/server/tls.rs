//! TLS with a client certificate, and the errors for the usual mistakes.

use lock_conformance::servers::{Certificates, ZooKeeper};
use lock_core::backend::{Backend, Release, TlsMode, Url};
use lock_zookeeper::{ZookeeperBackend, ZookeeperOptions};

use crate::support::{held, long_claim};

fn parse(url: &str) -> ZookeeperOptions {
    ZookeeperOptions::from_url(Url::parse(url).unwrap()).unwrap()
}

async fn assert_refused(url: String, words: &[&str]) {
    let url = format!("{url}&connect_timeout=30s");
    let error = ZookeeperBackend::connect(parse(&url)).await.unwrap_err();
    let text = error.to_string();
    assert!(!error.is_transient(), "{url}: {text}");
    assert!(words.iter().all(|word| text.contains(word)) && !text.contains("s3cr3t"), "{url}: {text}");
}

/// This program has two crypto providers and installs no default, with which the driver alone would panic.
#[tokio::test]
async fn client_and_server_verify_each_other() {
    let certificates = Certificates::with_authority_p256().unwrap();
    certificates.add_unusual().unwrap();
    let (server, secure) = ZooKeeper::start_with_tls(&certificates).unwrap();
    let file = |name: &str| certificates.file(name);
    let client =
        |name: &str| format!("&cert={}&key={}", file(&format!("{name}.pem")), file(&format!("{name}.key")));
    let url = |scheme, address| format!("{scheme}://me:s3cr3t@{address}/locks?tick=50ms");
    let trusting = format!("{}&ca={}", url("zookeepers", secure), file("ca.pem"));

    let options = parse(&format!("{trusting}{}&connect_timeout=30s", client("client")));
    let (backend, ours) = (ZookeeperBackend::connect(options.clone()).await.unwrap(), long_claim("a"));
    held(&backend, &ours).await;
    let info = backend.server_info().await.unwrap();
    assert!(info.tls == Some(TlsMode::Verify) && info.version.is_some(), "{info:?}");
    let (connector, servers) = options.driver_connector().await.unwrap();
    let driver = connector.with_session_timeout(ours.lease).connect(&servers).await.unwrap();
    assert_eq!(driver.list_children("/locks/a").await.unwrap().len(), 1);

    let advice = format!("use {}", url("zookeepers", secure).replace("s3cr3t", "***"));
    let plain = server.address();
    assert_refused(trusting.clone(), &["requires a TLS client certificate", "&cert="]).await;
    assert_refused(format!("{trusting}{}", client("self-signed")), &["refused the TLS client"]).await;
    assert_refused(format!("{trusting}{}", client("version-1")), &["if it has version 1"]).await;
    let untrusted = format!("{}&ca={}", url("zookeepers", secure), file("self-signed.pem"));
    assert_refused(untrusted, &["not signed by a trusted authority"]).await;
    let to_plain = format!("{}&ca={}", url("zookeepers", plain), file("ca.pem"));
    assert_refused(to_plain, &["does not use TLS", "use zookeeper://me:***@"]).await;
    assert_refused(url("zk", secure), &["requires TLS", &advice]).await;
    assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
}

mod full {
    use lock_conformance::{
        Server, ServerAction,
        support::{passed_alone, until, until_answered},
        switch::Switch,
    };
    use lock_core::backend::Renewal;

    use super::*;
    use crate::support::{TIMEOUT, options};

    #[tokio::test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    async fn a_session_reconnects_when_its_key_can_no_longer_be_read() {
        let certificates = Certificates::with_authority_p256().unwrap();
        let (server, secure) = ZooKeeper::start_with_tls(&certificates).unwrap();
        let file = |name| certificates.file(name);
        let options =
            options([secure.to_string()]).connect_timeout(TIMEOUT).root_certificates(file("ca.pem"));
        let options = options.client_certificate(file("client.pem"), file("client.key"));
        let (backend, ours) = (ZookeeperBackend::connect(options).await.unwrap(), long_claim("a"));
        held(&backend, &ours).await;
        std::fs::remove_file(file("client.key")).unwrap();
        server.act(ServerAction::Kill).unwrap();
        server.act(ServerAction::Start).unwrap();
        assert!(matches!(until_answered(|| backend.renew(&ours)).await, Renewal::Kept(_)));
    }

    #[tokio::test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    async fn a_refused_certificate_is_skipped_or_logged_and_new_files_are_read() {
        if passed_alone() {
            return;
        }
        let (log, _logging) = crate::support::log();
        let [files, renewed] = [(); 2].map(|()| Certificates::with_authority_p256().unwrap());
        let servers = [&files, &renewed].map(|files| ZooKeeper::start_with_tls(files).unwrap());
        let [old, new] = servers.each_ref().map(|(_, secure)| secure.to_string());
        let connect = async |servers: &[&str]| {
            let options = options(servers.iter().map(ToString::to_string))
                .connect_timeout(TIMEOUT)
                .root_certificates(files.file("ca.pem"))
                .client_certificate(files.file("client.pem"), files.file("client.key"));
            ZookeeperBackend::connect(options).await.unwrap()
        };
        let server = Switch::to(&old).await;
        let backend = connect(&[&server.address]).await;
        server.move_to(&new).await;
        until("a warning", || log.text().contains("not signed by a trusted authority")).await;
        held(&connect(&[&new, &new, &old]).await, &long_claim("a")).await;
        for name in ["ca.pem", "client.pem", "client.key"] {
            std::fs::copy(renewed.file(name), files.file(name)).unwrap();
        }
        let lock = lock_core::Locks::new(backend).unwrap().lock("a").unwrap();
        assert!(lock.acquire().await.unwrap().is_held());
    }
}

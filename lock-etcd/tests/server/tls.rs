//! Certificates that `etcdctl` accepts, and the errors for the usual mistakes.

use lock_conformance::servers::Certificates;
use lock_core::{
    ErrorKind,
    backend::{Backend, Release, TlsMode},
};
use lock_etcd::{EtcdBackend, EtcdOptions};

use crate::support::{Server, TIMEOUT, claim, connect, held};

async fn assert_works(url: &str, mode: TlsMode) {
    let backend = connect(url).await.unwrap_or_else(|error| panic!("{url}: {error}"));
    let ours = claim("a");
    held(&backend, &ours).await;
    assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
    assert_eq!(backend.server_info().await.unwrap().tls, Some(mode));
}

async fn assert_refused(url: &str, words: &[&str]) {
    let error = connect(url).await.map(drop).unwrap_err();
    let text = error.to_string();
    assert!(
        error.kind() == ErrorKind::Denied && words.iter().all(|word| text.contains(word)),
        "{url}: {text}"
    );
    assert!(!text.contains("s3cr3t"), "{text}");
}

#[tokio::test]
async fn client_and_server_verify_each_other() {
    let certificates = Certificates::with_authority_p256().unwrap();
    certificates.add_unusual().unwrap();
    let file = |name: &str| certificates.file(name);
    let (ca, cert, key) = (file("ca.pem"), file("server.pem"), file("server.key"));
    let server = Server::start(&[
        "--cert-file",
        &cert,
        "--key-file",
        &key,
        "--client-cert-auth",
        "--trusted-ca-file",
        &ca,
    ]);
    let address = server.address();
    let options = EtcdOptions::new([&address]).unwrap().connect_timeout(TIMEOUT);
    let options = options.root_certificates(&ca).client_certificate(file("client.pem"), file("client.key"));
    held(&EtcdBackend::connect(options.clone()).await.unwrap(), &claim("b")).await;
    options.driver_client().await.unwrap().get("a", None).await.unwrap();

    let url = format!("https://{address},https://{address}?connect_timeout=30s");
    let client =
        |name: &str| format!("&cert={}&key={}", file(&format!("{name}.pem")), file(&format!("{name}.key")));
    assert_works(&format!("{url}&ca={ca}{}", client("version-1")), TlsMode::Verify).await;
    assert_works(&format!("{url}&tls=encrypt{}", client("client")), TlsMode::Encrypt).await;

    let advice = format!("use etcds://{address},{address}?connect_timeout=30s&ca=");
    assert_refused(&url, &["not signed by a trusted authority", &advice]).await;
    assert_refused(&format!("{url}&ca={ca}"), &["requires a TLS client certificate", &advice, "&cert="])
        .await;
    assert_refused(&format!("{url}&ca={ca}{}", client("self-signed")), &["refused the TLS client"]).await;
    let plain = format!("http://me:s3cr3t@{address}?connect_timeout=30s");
    assert_refused(&plain, &["requires TLS", &format!("use etcds://me:***@{address}?")]).await;
}

#[tokio::test]
async fn a_self_signed_certificate_is_its_own_authority() {
    let certificates = Certificates::self_signed().unwrap();
    // The usual `openssl` command marks a self-signed certificate as an authority.
    let request =
        "req -x509 -key server.key -subj /CN=etcd -addext subjectAltName=DNS:localhost -out server.pem";
    certificates.openssl(request).unwrap();
    let (cert, key) = (certificates.file("server.pem"), certificates.file("server.key"));
    let server = Server::start(&["--cert-file", &cert, "--key-file", &key]);
    let url = format!("etcds://{}?connect_timeout=30s&ca={cert}", server.address());
    assert_works(&url.replace("127.0.0.1", "localhost"), TlsMode::Verify).await;
    assert_refused(&url, &["another host name", &format!("use {url}&tls=verify-ca")]).await;
    assert_works(&format!("{url}&tls=verify-ca"), TlsMode::VerifyCa).await;
}

/// etcd generates the certificate's key on the curve P-521.
#[tokio::test]
async fn the_certificate_of_auto_tls_is_accepted() {
    let server = Server::start(&["--auto-tls"]);
    let url = format!("https://{}?connect_timeout=30s", server.address());
    let certificate = server.data().join("fixtures/client/cert.pem");
    assert_works(&format!("{url}&ca={}", certificate.display()), TlsMode::Verify).await;
    assert_refused(&url, &["not signed by a trusted authority", "&tls=encrypt"]).await;
    assert_works(&format!("{url}&tls=encrypt"), TlsMode::Encrypt).await;
}

#[tokio::test]
async fn tls_to_a_plain_port_names_the_url_that_works() {
    let server = Server::start(&[]);
    let url = format!("{}?connect_timeout=30s", server.address());
    assert_refused(
        &format!("https://{url}&tls=encrypt"),
        &["does not use TLS", &format!("use etcd://{url}")],
    )
    .await;
    assert_works(&format!("etcd://http://{url}"), TlsMode::Off).await;
}

use std::fs;

use lock_conformance::{
    Server,
    servers::{Certificates, Minio, free_address},
};
use lock_core::{
    ErrorKind::{Denied, InvalidInput, Unavailable},
    backend::{Backend, Release, TlsMode},
};

use crate::support::{LONG, assert_says, claim, connect, serve, try_acquire};

#[tokio::test]
async fn a_wrong_url_is_refused_with_its_cause_and_without_the_secret_key() {
    let server = Minio::start().unwrap();
    let url = server.url(None);
    for (wrong, kind, words) in [
        (url.replace("@locks", "@absent"), InvalidInput, "\"absent\" at http://127.0.0.1"),
        (url.replace("@locks", "@absent"), InvalidInput, "does not exist"),
        (url.replace("@", "x@"), Denied, "SignatureDoesNotMatch"),
        (url.replace("//dummy", "//other"), Denied, "InvalidAccessKeyId"),
        (url.replace("http:", "https:") + "&tls=encrypt", InvalidInput, "write http://"),
        (server.url(Some(free_address().unwrap())), Unavailable, "refused"),
    ] {
        let error = connect(&wrong).await.unwrap_err();
        assert_says(&error, kind, words);
        assert!(!format!("{error:?}").contains(Minio::SECRET_KEY), "{error:?}");
    }
    let backend = connect(&url).await.unwrap();
    assert!(!format!("{backend:?}").contains(Minio::SECRET_KEY), "{backend:?}");
    let info = backend.server_info().await.unwrap();
    assert_eq!(
        (info.version.as_deref(), info.tls, &*info.findings),
        (Some("MinIO"), Some(TlsMode::Off), &[][..])
    );
}

#[tokio::test]
async fn the_file_of_the_secret_key_is_read_for_each_request() {
    let (server, folder) = (Minio::start().unwrap(), tempfile::tempdir().unwrap());
    let file = folder.path().join("secret");
    let url = server.url(None).replace(&format!(":{}", Minio::SECRET_KEY), "");
    let url = format!("{url}&password_file={}", file.display());
    assert_says(&connect(&url).await.unwrap_err(), InvalidInput, "password file");

    fs::write(&file, format!("{}\n", Minio::SECRET_KEY)).unwrap();
    let (backend, claim) = (connect(&url).await.unwrap(), claim("a", LONG));
    try_acquire(&backend, &claim).await.unwrap();
    fs::write(&file, "another").unwrap();
    assert_says(&backend.release(&claim).await.unwrap_err(), Denied, "refused the keys");
    fs::write(&file, Minio::SECRET_KEY).unwrap();
    assert_eq!(backend.release(&claim).await.unwrap(), Release::Removed);
}

/// In a build of the whole workspace, rustls has two providers.
#[tokio::test]
async fn tls_works_with_a_private_authority_and_installs_no_provider() {
    let files = Certificates::with_authority_p256().unwrap();
    let server = Minio::start_with_tls(&files).unwrap();
    let url = server.url(None);
    for (option, mode) in
        [(format!("ca={}", files.file("ca.pem")), TlsMode::Verify), ("tls=encrypt".into(), TlsMode::Encrypt)]
    {
        let backend = connect(&format!("{url}&{option}")).await.unwrap();
        try_acquire(&backend, &claim(&format!("{mode:?}"), LONG)).await.unwrap();
        assert_eq!(backend.server_info().await.unwrap().tls, Some(mode));
    }
    let stranger = format!("{url}&ca={}", files.file("client.pem"));
    assert_says(&connect(&stranger).await.unwrap_err(), Denied, "ca=/path/to/ca.pem");
    assert!(rustls::crypto::CryptoProvider::get_default().is_none());
}

#[tokio::test]
async fn only_an_endpoint_that_accepts_no_connection_is_unreachable() {
    let url = |address| format!("s3://dummy-key:dummy-secret@locks?endpoint=http://{address}");
    let refused = connect(&url(free_address().unwrap())).await.unwrap_err();
    assert!(refused.is_unreachable(), "{refused:?}");

    let hung_up = connect(&url(serve(|_| Ok(())))).await.unwrap_err();
    assert!(!hung_up.is_unreachable(), "{hung_up:?}");
    assert_says(&hung_up, Unavailable, "closed the connection during PutObject");
}

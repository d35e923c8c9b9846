//! In `me:p@ss/word@host`, the text `ss/word` is either a server and a path, or the end of a password.

use tokio::net::TcpSocket;

#[tokio::test]
async fn the_refusal_hides_what_may_be_a_password() {
    // A port that is bound but not listening refuses connections, and no other test can take it.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    for scheme in ["etcd", "zookeeper", "redis-sentinel", "mysql", "postgres"] {
        let url = format!("{scheme}://me:p@{address}/s3cr3t@localhost:{}", address.port());
        let error = polylock::connect(&url).await.map(drop).unwrap_err();
        let shown = format!("{error:?}");
        assert!(!shown.contains("127.0.0.1") && !shown.contains("s3cr3t"), "{scheme}: {shown}");
        assert!(
            shown.contains("%2F") && error.kind() == polylock::ErrorKind::InvalidInput,
            "{scheme}: {shown}"
        );
    }
}

#[test]
fn an_invalid_path_is_not_repeated() {
    for url in [
        "etcd://me:p@ss/s3cr3t@host/polylock",
        "etcd://me:p@ss/s3cr3t@host/%0A",
        "zookeeper://me:p@ss/s3cr3t@host/%0A",
    ] {
        let error = polylock::connect_lazy(url).map(drop).unwrap_err();
        assert_eq!(error.kind(), polylock::ErrorKind::InvalidInput);
        assert!(!format!("{error:?}").contains("s3cr3t"), "{error:?}");
    }
}

#[test]
fn a_backend_says_how_to_remove_the_options_of_the_locks() {
    use polylock::backend::{Url, redis::RedisOptions};

    let error = RedisOptions::from_url(Url::parse("redis://cache?ttl=60s").unwrap()).unwrap_err();
    assert!(error.to_string().contains("take_core_options"), "{error}");
}

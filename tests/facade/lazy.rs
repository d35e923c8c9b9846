//! A service that starts while its server is down.

use lock_conformance::{
    Server, ServerAction,
    servers::{Memcached, Redis},
};
use polylock::{ErrorKind, blocking};
use tokio::runtime::Runtime;

fn starts_before(server: &dyn Server) {
    let (url, runtime) = (server.url(None), Runtime::new().unwrap());
    server.act(ServerAction::Kill).unwrap();
    let lock = runtime.block_on(async { polylock::connect_lazy(&url)?.lock("a") }).unwrap();
    let locks = blocking::connect_lazy(&url).unwrap();
    for error in [runtime.block_on(lock.try_acquire()).unwrap_err(), locks.ensure_connected().unwrap_err()] {
        assert!(error.is_transient(), "{error}");
    }

    server.act(ServerAction::Start).unwrap();
    let first = locks.lock("a").unwrap().acquire().unwrap().fencing_token();
    assert!(runtime.block_on(lock.acquire()).unwrap().fencing_token() > first);
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_service_starts_before_redis() {
    starts_before(&Redis::start(&[]).unwrap());
}

#[tokio::test]
async fn a_mistake_in_the_url_is_reported_at_once() {
    for url in ["redis://127.0.0.1:1?prefx=a", "redis://127.0.0.1:1?ttl=1ms", "memory:?prefx=a", "pigeon:"] {
        assert_eq!(polylock::connect_lazy(url).unwrap_err().kind(), ErrorKind::InvalidInput, "{url}");
    }
}

#[tokio::test]
#[ignore = "needs a server: run `cargo xtask test`"]
async fn the_first_request_cannot_share_a_lock_on_a_server_without_shared_locks() {
    let server = Memcached::start().unwrap();
    let reader = polylock::connect_lazy(&server.url(None)).unwrap().lock("a").unwrap().shared();
    assert_eq!(reader.acquire().await.unwrap_err().kind(), ErrorKind::Unsupported);
}

mod full {
    use lock_conformance::servers::{Etcd, Mysql, Postgres, ZooKeeper};

    use super::starts_before;

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn a_service_starts_before_the_other_servers() {
        starts_before(&Postgres::start(&[]).unwrap());
        starts_before(&Mysql::mariadb(&[]).unwrap());
        starts_before(&Etcd::start().unwrap());
        starts_before(&ZooKeeper::start().unwrap());
    }
}

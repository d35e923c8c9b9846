//! What `polylock check` says about a server.

use lock_core::backend::{Backend, ServerInfo, TlsMode};
use lock_zookeeper::ZookeeperBackend;
use zookeeper_client::{Acl, Acls, AuthId, CreateMode, Permission};

use crate::support::{Ensemble, TICK, TIMEOUT};

fn count(info: &ServerInfo, words: &str) -> usize {
    info.findings.iter().filter(|finding| finding.remedy.contains(words)).count()
}

#[tokio::test]
async fn the_version_risky_settings_and_missing_permissions_are_reported() {
    let server = Ensemble::configured(1, "maxSessionTimeout=40000\n");
    let backend =
        ZookeeperBackend::connect(server.options().tick(TICK / 2).connect_timeout(TIMEOUT)).await.unwrap();
    let info = backend.server_info().await.unwrap();
    let version = info.version.as_ref().unwrap().strip_prefix("ZooKeeper 3.").unwrap();
    assert!(server.four_letters("srvr").contains(&format!("version: 3.{version}-")), "{info:?}");
    assert_eq!(info.tls, Some(TlsMode::Off));
    let remedies = [
        "maxSessionTimeout=49500",
        "tick=50ms",
        "three servers",
        "setAcl /locks",
        "user:password@",
        "its children",
    ];
    assert_eq!(remedies.map(|words| count(&info, words)), [1, 1, 1, 0, 1, 0], "{info:?}");

    let only_create = [Acl::new(Permission::CREATE, AuthId::anyone())];
    let (admin, closed) = (server.admin().await, CreateMode::Persistent.with_acls(Acls::new(&only_create)));
    admin.create("/locks/%records", b"", &closed).await.unwrap();
    admin.set_acl("/locks", &only_create, None).await.unwrap();
    let info = backend.server_info().await.unwrap();
    assert_eq!([count(&info, "setAcl /locks"), count(&info, "its children")], [2, 1], "{info:?}");
    assert_eq!(info.findings.iter().filter(|finding| finding.is_error).count(), 1, "{info:?}");
}

mod full {
    use super::*;

    #[tokio::test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    async fn servers_that_the_url_leaves_out_are_reported() {
        let ensemble = Ensemble::start(3);
        for (options, findings) in [(ensemble.options_of(0), 1), (ensemble.options(), 0)] {
            let info = ZookeeperBackend::connect(options).await.unwrap().server_info().await.unwrap();
            assert_eq!(count(&info, "name all 3 servers"), findings, "{info:?}");
        }
    }
}

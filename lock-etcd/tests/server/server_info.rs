//! What `polylock check` says about a cluster.

use etcd_client::{AlarmAction, AlarmOptions, AlarmType};
use lock_core::backend::{Backend, Url};
use lock_etcd::{EtcdBackend, EtcdOptions};

use crate::support::{Server, keys};

async fn has_remedy(backend: &impl Backend, words: &str) -> bool {
    backend.server_info().await.unwrap().findings.iter().any(|finding| finding.remedy.contains(words))
}

#[tokio::test]
async fn the_version_a_single_member_and_an_alarm_are_reported() {
    let server = Server::start(&[]);
    let (backend, mut admin) = (server.backend().await, server.admin().await);
    let (info, status) = (backend.server_info().await.unwrap(), admin.status().await.unwrap());
    assert_eq!(info.version, Some(format!("etcd {}", status.version())));
    assert!(info.findings.iter().all(|finding| !finding.is_error), "{info:?}");
    assert!(has_remedy(&backend, "member add").await && !has_remedy(&backend, "auto-compaction").await);
    assert_eq!(keys(&mut admin).await, [""; 0]);
    let mut member = AlarmOptions::new();
    member.with_member(status.leader());
    admin.alarm(AlarmAction::Activate, AlarmType::Nospace, Some(member)).await.unwrap();
    assert!(has_remedy(&backend, "alarm disarm").await);
}

#[tokio::test]
async fn a_proxy_is_reported() {
    let server = Server::start(&[]);
    let proxy = server.proxy();
    let options =
        EtcdOptions::from_url(Url::parse(&format!("etcd://{}/app", proxy.address())).unwrap()).unwrap();
    let (unusual, usual) = (EtcdBackend::connect(options).await.unwrap(), server.backend().await);
    assert!(has_remedy(&unusual, "name the members").await && !has_remedy(&usual, "name the members").await);
}

mod full {
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    async fn a_long_history_is_reported_until_it_is_compacted() {
        let server = Server::start(&[]);
        let (backend, mut admin) = (server.backend().await, server.admin().await);
        let writer = |mut client: etcd_client::KvClient| async move {
            for _ in 0..101 {
                client.put("a", "", None).await.unwrap();
            }
        };
        (0..100).map(|_| writer(admin.kv_client())).collect::<JoinSet<_>>().join_all().await;
        assert!(has_remedy(&backend, "auto-compaction").await);
        admin.compact(100, None).await.unwrap();
        assert!(!has_remedy(&backend, "auto-compaction").await);
    }

    #[tokio::test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    async fn members_that_the_url_leaves_out_are_reported() {
        let cluster = Server::cluster("etcd");
        assert!(has_remedy(&cluster[0].backend().await, &format!("http://{}", cluster[2].address())).await);
    }
}

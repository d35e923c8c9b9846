//! What happens when operators restore a server, or copy nodes to it from another ensemble.

use std::{fs, process::Command};

use lock_conformance::support::{free_port, until_answered};
use lock_core::{
    ErrorKind,
    backend::{Backend, RecordWrite, Renewal, Shares, Written},
    state::RecordVersion,
};
use lock_zookeeper::ZookeeperBackend;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};
use zookeeper_client::{Acls, CreateMode};

use crate::{
    state::records,
    support::{Ensemble, held, long_claim, options, until_children},
};

#[tokio::test]
async fn a_copied_record_is_replaced_whatever_its_token() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    admin.mkdir("/locks/a", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await.unwrap();
    let write = |token| RecordWrite::new("", *b"new", RecordVersion::new(token, 1));
    let first = long_claim("a");
    backend.write_record(&first, &write(held(&backend, &first).await.token)).await.unwrap();
    backend.release(&first).await.unwrap();
    let path = records(&admin).await.remove(0);
    for (ahead, number) in [(1000, 1), (0, 1), (0, 9)] {
        // Predict the claim's token: the next transaction writes the record, and the following transaction creates the
        // claim.
        let next = admin.set_data(&path, b"", None).await.unwrap().mzxid.unsigned_abs() + 2;
        admin.set_data(&path, format!("1 {}.{number} copied", next + ahead).as_bytes(), None).await.unwrap();
        let ours = long_claim("a");
        let token = held(&backend, &ours).await.token;
        assert_eq!(token.value(), next);
        let read = async || backend.read_record(&ours.name, "").await.unwrap().unwrap();
        assert!(!read().await.writer_holds);
        for (expected, answer) in
            [(RecordVersion::NONE, Written::Changed), (read().await.version, Written::Written)]
        {
            assert_eq!(backend.write_record(&ours, &write(token).expecting(expected)).await.unwrap(), answer);
        }
        assert!(read().await.writer_holds && read().await.value == b"new");
        backend.release(&ours).await.unwrap();
    }
}

#[tokio::test]
async fn a_claim_that_was_copied_without_its_session_is_an_error_that_names_the_repair() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    let copied = format!("/locks/a/_c_{}-lock-0000000000", long_claim("a").id());
    admin.mkdir(&copied, &CreateMode::Persistent.with_acls(Acls::anyone_all())).await.unwrap();
    for (queued, shares) in
        [(true, Shares::ALL), (false, Shares::ALL), (true, Shares::ONE), (false, Shares::ONE)]
    {
        let error = backend.acquire(&long_claim("a").queued(queued).sharing(shares)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ForeignData, "{error}");
        assert!(error.to_string().ends_with(&format!("delete {copied:?}")), "{error}");
        assert_eq!(admin.list_children("/locks/a").await.unwrap().len(), 1);
    }
    admin.delete(&copied, None).await.unwrap();
    held(&backend, &long_claim("a")).await;
}

/// The client's session survives the restore, so the server would keep the session's restored nodes indefinitely.
#[tokio::test]
async fn a_connected_client_catches_up_with_a_restored_server() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    admin.mkdir("/locks/released", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await.unwrap();
    let [kept, released, later] = ["kept", "released", "later"].map(long_claim);
    held(&backend, &kept).await;
    held(&backend, &released).await;
    let backup = server.data().with_extension("backup");
    assert!(Command::new("cp").arg("-R").arg(server.data()).arg(&backup).status().unwrap().success());
    backend.release(&released).await.unwrap();
    held(&backend, &later).await;

    server.kill(0);
    fs::remove_dir_all(server.data()).unwrap();
    fs::rename(backup, server.data()).unwrap();
    server.restart(0);
    assert_eq!(until_answered(|| backend.renew(&later)).await, Renewal::Lost);
    until_children(&server.admin().await, "/locks/released", 0).await;
    assert!(matches!(backend.renew(&kept).await.unwrap(), Renewal::Kept(_)));
}

#[tokio::test]
async fn servers_that_accept_no_connection_are_unreachable() {
    let servers = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let error = ZookeeperBackend::connect(options(servers)).await.unwrap_err();
    assert!(error.is_unreachable(), "{error:?}");
}

/// The mock behaves like the last running server of an ensemble: it closes sessions, and answers `srvr`.
#[tokio::test]
async fn a_server_without_a_quorum_is_named() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let servers = [listener.local_addr().unwrap().to_string(), format!("127.0.0.1:{}", free_port())];
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut request = [0; 5];
            if client.read_exact(&mut request).await.is_ok() && request.starts_with(b"srvr") {
                let _ =
                    client.write_all(b"This ZooKeeper instance is not currently serving requests\n").await;
            }
        }
    });
    let error = ZookeeperBackend::connect(options(servers)).await.unwrap_err();
    assert!(!error.is_unreachable() && error.to_string().contains("quorum"), "{error:?}");
}

mod full {
    use lock_conformance::{Server, ServerAction, servers::ZooKeeper, support::until};

    use super::*;

    #[tokio::test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    async fn a_server_in_read_only_mode_is_refused() {
        let members = ZooKeeper::start_with(2, "", &["-Dreadonlymode.enabled=true"]).unwrap().into_members();
        members[1].act(ServerAction::Kill).unwrap();
        let is_read_only = || members[0].four_letters("srvr").is_ok_and(|text| text.contains("read-only"));
        until("read-only mode", is_read_only).await;
        let error = ZookeeperBackend::connect(options([members[0].address().to_string()])).await.unwrap_err();
        assert!(!error.is_unreachable() && error.to_string().contains("quorum"), "{error:?}");
    }
}

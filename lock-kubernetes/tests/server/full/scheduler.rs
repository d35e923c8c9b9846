//! One Lease, shared with the leader election of client-go in a real kube-scheduler.

use std::{
    fs,
    process::{Child, Command},
    time::Duration,
};

use lock_conformance::{
    servers::Kubernetes,
    support::{busy, held},
};
use lock_core::backend::{Attempt, Backend, Renewal};

use crate::support::{admin, claim, claim_for, eventually, lease, name, namespace};

struct Scheduler(Child);

impl Drop for Scheduler {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

#[tokio::test]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn the_lock_passes_to_a_scheduler_and_back() {
    let server = namespace();
    let (backend, ours) = (admin(&server).await, claim_for("shared", 8));
    let first = held(&backend, &ours).await.token;

    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = Command::new(Kubernetes::program("kube-scheduler"));
    command.arg("--kubeconfig").arg(server.kubeconfig(Kubernetes::ADMIN_TOKEN, None).unwrap());
    command.args(["--secure-port=0", "--leader-elect-resource-namespace", server.namespace()]);
    command.args(["--leader-elect-resource-name=shared", "--leader-elect-retry-period=500ms"]);
    command.args(["--leader-elect-lease-duration=8s", "--leader-elect-renew-deadline=6s"]);
    let scheduler = Scheduler(command.stderr(log.reopen().unwrap()).spawn().unwrap());
    let has_said = |text: &str| fs::read_to_string(log.path()).unwrap().to_lowercase().contains(text);
    let renew = async || assert!(matches!(backend.renew(&ours).await.unwrap(), Renewal::Kept(_)));

    eventually("the scheduler waits", async || {
        renew().await;
        has_said("attempting to acquire leader lease")
    })
    .await;
    // First polylock and then the scheduler hold the Lease for 12 seconds, which is longer than it lasts without
    // renewals.
    for _ in 0..12 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        renew().await;
    }
    assert!(!has_said("successfully acquired lease"));

    backend.release(&ours).await.unwrap();
    eventually("the scheduler leads", async || has_said("successfully acquired lease")).await;
    for _ in 0..12 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        busy(&backend, &claim("shared")).await;
    }
    let holders = backend.status(&name("shared")).await.unwrap().holders;
    assert_eq!(lease(&server, "shared")["spec"]["holderIdentity"], holders[0].label);

    drop(scheduler);
    let ours = claim("shared");
    eventually("its lease ends", async || matches!(backend.acquire(&ours).await.unwrap(), Attempt::Held(_)))
        .await;
    assert!(held(&backend, &ours).await.token > first);
}

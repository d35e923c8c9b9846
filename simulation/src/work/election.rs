use std::sync::Arc;

use lock_core::{backend::Shares, recipes::Election};

use super::holding::{hold, served};
use crate::{
    chance::{one_in, up_to},
    plan::ELECTION,
    process::Process,
};

/// Repeatedly campaigns and leads for a while. Once the faults have ended, a leader no longer resigns.
pub(super) async fn campaign(process: Arc<Process>) {
    let (world, lock) = (&process.world, process.lock(ELECTION));
    let election = Election::new(lock.clone());
    while !process.stop.is_cancelled() {
        let address = format!("{}/{}", process.label(), fastrand::u32(..));
        if let Some(leadership) = served(&process, lock.name(), election.campaign(&address)).await {
            world.count(|counts| counts.leaders += 1);
            world.leaders.has_address(world, leadership.fencing_token().value(), &address);
            let lead = async {
                process.rest(up_to(world.plan.ttl * 3)).await;
                if world.calm.is_cancelled() {
                    process.stop.cancelled().await;
                }
            };
            hold(&process, &leadership, Shares::ALL, lead).await;
            if one_in(2) {
                drop(leadership.resign().await);
            }
        }
        process.rest(up_to(world.plan.ttl)).await;
    }
}

pub(super) async fn observe(process: Arc<Process>) {
    let (world, mut observer) = (&process.world, Election::new(process.lock(ELECTION)).observe());
    while let Some(next) = process.stop.run_until_cancelled(observer.next()).await {
        let Ok(leader) = next else { continue };
        if let Some(leader) = &leader {
            world.leaders.has_address(world, leader.token.value(), &leader.address);
        }
        world.leaders.observed(world, process.label(), leader.map(|leader| leader.token.value()));
    }
}

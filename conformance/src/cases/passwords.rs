//! Passwords that change while programs run.

use lock_core::Ended;

use super::support::{outage_proof_client, renewals_reach};
use crate::{
    Need, ServerAction, Test,
    case::{Case, Outcome, case},
};

pub(crate) const CASES: &[Case] =
    &[case!(a_changed_password_file_is_used_without_a_restart, Need::ChangePassword, Need::KillClients)];

async fn a_changed_password_file_is_used_without_a_restart(test: Test) -> Outcome {
    // From now on, clients read the password from a file.
    test.server().change_password()?;
    let client = outage_proof_client(&test).await?;
    let held = client.acquire(&test.name()).await?;
    test.server().change_password()?;
    test.act(ServerAction::KillClients)?;
    // Wait for two renewals, because the first may have been answered before the connections were closed.
    renewals_reach(&test, &client, client.locks.statistics().renewals + 2).await?;
    let other = client.acquire_within(&test.name(), test.limit(12.0)).await?;
    drop(other.ok_or("busy, although nobody has ever held it")?);
    expect_eq!(held.release().await?, Ended::Released);
    Ok(())
}

//! Tries a promise of `Backend` in whichever state a scenario has reached.

use lock_core::{
    FencingToken,
    backend::{Renewal, Shares, Written},
    state::{ClaimStatus, Record, RecordVersion},
};

use super::{
    ledger::{Entry, State},
    stage::Stage,
    step::{reader, writer},
    variant::{Manner, Probe},
};
use crate::{case::Outcome, cases::support::write};

/// Runs the lock's probe, if it has one that the backend supports.
pub(super) async fn run(stage: &mut Stage<'_>) -> Outcome {
    let Manner::Probed(probe) = stage.variant.manner else { return Ok(()) };
    let (guarantees, parties) = (stage.test.fixture().guarantees(), stage.ledger.entries.len());
    // These claims have never asked for the lock. Their short leases must not replace a holder's.
    stage.add(writer("stranger").short_lived());
    if guarantees.shares {
        stage.add(reader("reading-stranger").short_lived());
    }
    match probe {
        Probe::Status if guarantees.inspection => status_shows_the_live_claims(stage).await?,
        Probe::StrayEvictions if guarantees.inspection => only_holders_are_evicted(stage).await?,
        Probe::Records if guarantees.records => only_the_holder_writes(stage).await?,
        Probe::Status | Probe::StrayEvictions | Probe::Records => {}
        Probe::RaisedTokens => raise_tokens(stage).await?,
        Probe::RepeatedAcquires => {
            // Ask from the back of the queue, so that the order changes if a repeated request loses its place.
            for index in stage.ledger.blocked().into_iter().rev() {
                stage.find_busy(index, true).await?;
            }
            for index in stage.ledger.those(State::holds) {
                stage.acquire(index).await?;
            }
        }
        Probe::AcquiresByAnotherClient | Probe::RenewalsByAnotherClient => {
            another_client_finds_the_holders(stage, probe).await?
        }
        Probe::BusyTries => {
            for index in parties..stage.ledger.entries.len() {
                if stage.ledger.is_busy_for(stage.ledger.entries[index].party.shares, usize::MAX) {
                    stage.find_busy(index, false).await?;
                }
            }
        }
        Probe::StrayRenewals => {
            for index in stage.ledger.those(State::is_gone) {
                stage.fail_to_renew(index).await?;
            }
        }
        Probe::StrayReleases => {
            for index in stage.ledger.those(State::is_gone) {
                stage.release(index).await?;
            }
        }
    }
    stage.ledger.entries.truncate(parties);
    Ok(())
}

/// Leaves out short leases, which may be tied to the session of the client that has created the claim.
async fn another_client_finds_the_holders(stage: &mut Stage<'_>, probe: Probe) -> Outcome {
    for index in stage.ledger.those(|state| state == State::Holding) {
        let (other, Entry { party, claim, token, .. }) =
            (stage.other_client(index), &mut stage.ledger.entries[index]);
        if party.is_short_lived {
            continue;
        }
        let claim = claim.clone().queued(false).fresh(false);
        if probe == Probe::AcquiresByAnotherClient {
            let grant = other.held(&claim).await?;
            ensure!(Some(grant.token) == *token, grant, "{party:?} to keep its token {token:?}");
        } else {
            let renewal = other.renew(&claim).await?;
            ensure!(matches!(renewal, Renewal::Kept(_)), renewal, "Kept from `renew` for {party:?}");
        }
    }
    Ok(())
}

async fn status_shows_the_live_claims(stage: &mut Stage<'_>) -> Outcome {
    let Stage { clients: [_, client], name, ledger, .. } = stage;
    let status = client.answer(|| client.backend.status(name)).await?;
    let shows = |shown: &ClaimStatus, Entry { claim, state, .. }: &Entry<'_>| {
        // A server may hand the whole lock to a shared claim, which gives back the rest when it next asks.
        let is_handed = matches!(state, State::Waiting(_)) && shown.token.is_some();
        shown.owner == Some(claim.owner)
            && *shown.label == *claim.label
            && (shown.shares == claim.shares || is_handed)
    };
    let all = || status.holders.iter().chain(&status.waiting);
    for shown in all() {
        let is_live = ledger.entries.iter().any(|entry| shows(shown, entry) && !entry.state.is_gone());
        let is_unique = all().filter(|other| other.owner == shown.owner).count() == 1;
        ensure!(is_live && is_unique, status, "the status to show only live claims, and each once");
    }
    for entry in ledger.entries.iter().filter(|entry| entry.state.holds()) {
        let shown = status.holders.iter().find(|shown| shows(shown, entry));
        let is_right =
            shown.is_some_and(|it| it.token == entry.token && it.evicted == (entry.state == State::Evicted));
        ensure!(
            is_right,
            status,
            "the status to show {:?} as {:?} with {:?}",
            entry.party,
            entry.state,
            entry.token
        );
    }
    let mut queue = status.waiting.iter();
    for entry in ledger.blocked().into_iter().map(|index| &ledger.entries[index]) {
        let is_right = if ledger.has_queue {
            queue.any(|shown| shows(shown, entry) && shown.token.is_none() && !shown.evicted)
        } else {
            !status.holders.iter().any(|shown| shows(shown, entry))
        };
        ensure!(is_right, status, "the status to show {:?} in its place among the waiters", entry.party);
    }
    Ok(())
}

async fn only_holders_are_evicted(stage: &mut Stage<'_>) -> Outcome {
    for index in [stage.ledger.those(State::is_gone), stage.ledger.blocked()].concat() {
        let Entry { party, client, claim, .. } = &mut stage.ledger.entries[index];
        let is_evicted = client.evict(&claim.name, claim.owner).await?;
        ensure!(!is_evicted, is_evicted, "false from `evict` for {party:?}, which does not hold the lock");
    }
    for index in stage.ledger.those(State::holds) {
        let (elsewhere, Entry { party, client, claim, .. }) =
            (stage.test.name(), &mut stage.ledger.entries[index]);
        let is_evicted = client.evict(&elsewhere, claim.owner).await?;
        ensure!(!is_evicted, is_evicted, "false from `evict` for {party:?} on another lock");
    }
    Ok(())
}

/// Reads the record, and lets each exclusive claim try to replace it. polylock never writes for a shared claim.
async fn only_the_holder_writes(stage: &mut Stage<'_>) -> Outcome {
    let Stage { clients: [_, client], name, ledger, record, .. } = stage;
    let holders = ledger.those(State::holds);
    let expected = record.map(|version| {
        let wrote_it = |index: &usize| ledger.entries[*index].token == Some(FencingToken::new(version.token));
        Record::new(version.to_string(), version, holders.iter().any(wrote_it))
    });
    let found = client.answer(|| client.backend.read_record(name, "")).await?;
    ensure!(found == expected, found, "{expected:?} from `read_record`");

    let Some(latest) = ledger.highest_token() else { return Ok(()) };
    for index in [ledger.those(State::is_gone), ledger.blocked(), holders].concat() {
        let Entry { party, client, claim, state, token, .. } = &mut ledger.entries[index];
        if party.shares != Shares::ALL {
            continue;
        }
        let (token, present) = (token.unwrap_or(latest), record.unwrap_or_default());
        let version =
            RecordVersion::new(token, if present.token == token.value() { present.write + 1 } else { 1 });
        let write = write(token, version.write, &version.to_string()).expecting(present);
        let written = client.write_record(claim, &write).await?;
        let expected = if state.holds() { Written::Written } else { Written::NotHeld };
        ensure!(written == expected, written, "{expected:?} from `write_record` for {party:?}");
        if state.holds() {
            *record = Some(version);
        }
    }
    Ok(())
}

/// Raises the floor and tries to lower it. The later steps check the tokens, and that every claim has stayed.
async fn raise_tokens(stage: &mut Stage<'_>) -> Outcome {
    let Stage { clients: [_, client], name, ledger, .. } = stage;
    let floor = ledger.highest_token().map_or(0, FencingToken::value) + 1000;
    let is_raised = client.raise_token(name, floor).await?;
    client.raise_token(name, 1).await?;
    // A backend may ignore the request while the lock is in use.
    if is_raised && ledger.entries.iter().all(|entry| entry.state.is_gone()) {
        ledger.floor = Some(FencingToken::new(floor));
    }
    Ok(())
}

//! Wrappers that each add one fault to a correct backend. The suite must catch them all.

mod mutant;
mod store;

use std::{env, fmt, sync::Arc};

use lock_core::backend::Backend;
use lock_document::Store;
use mutant::{Fault, Mutant};
use store::{StoreFault, StoreMutant};

/// The environment variable that wraps every backend of the program in a law mutant.
const CHOSEN: &str = "POLYLOCK_LAW_MUTANT";

/// A wrapper that makes a backend break one law, together with the case that must catch it.
///
/// `POLYLOCK_LAW_MUTANT=<name>` wraps every client of a conformance program in it, without a rebuild.
/// `--list-law-mutants` prints the mutants that apply to the program's fixture.
#[derive(Clone, Copy)]
pub struct LawMutant {
    /// The fault, in a few words.
    pub name: &'static str,
    /// The case that must catch the mutant, written as `group::case`.
    pub case: &'static str,
    fault: Target,
}

#[derive(Clone, Copy)]
enum Target {
    Backend(Fault),
    Store(StoreFault),
}

impl fmt::Debug for LawMutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} → {}", self.name, self.case)
    }
}

macro_rules! mutants {
    ($($name:literal $fault:ident $case:literal)*; $($store_name:literal $store_fault:ident $store_case:literal)*) => {
        &[
            $(LawMutant { name: $name, case: $case, fault: Target::Backend(Fault::$fault) },)*
            $(LawMutant { name: $store_name, case: $store_case, fault: Target::Store(StoreFault::$store_fault) },)*
        ]
    };
}

/// All law mutants.
#[rustfmt::skip]
pub const LAW_MUTANTS: &[LawMutant] = mutants! {
    "release-without-owner-check"          ReleasesAnyone      "exclusion::a_release_takes_nothing_from_another_owner"
    "renew-that-creates"                   RenewCreates        "loss::a_renewal_never_creates"
    "lease-counted-from-the-reply"         SinceReply          "loss::a_lease_counts_from_before_its_request"
    "lease-counted-from-joining-a-batch"   SinceJoining        "loss::a_renewal_counts_from_the_request_that_proves_it"
    "subscription-after-busy"              LateSubscription         "laws::a_release_after_a_busy_answer_is_notified"
    "released-for-an-absent-claim"         ReleasedForAbsent   "laws::exact"
    "error-for-an-absent-claim"            ErrorForAbsent      "laws::idempotent"
    "token-of-the-last-grant"              TokenRepeats        "fencing::tokens_grow_with_every_grant"
    "token-inflated-by-a-repeat"           TokenInflates       "fencing::a_repeat_or_a_renewal_leaves_the_token_alone"
    "busy-try-stays-in-the-queue"          TryStays            "exclusion::a_busy_try_leaves_nothing_behind"
    "held-although-busy"                   HeldAlthoughBusy    "exclusion::one_of_many_clients_holds_at_a_time"
    "swallowed-release"                    SwallowsRelease     "exclusion::a_released_lock_is_free_at_once"
    "kept-although-lost"                   KeptAlthoughLost    "loss::a_renewal_of_what_another_owner_holds_says_lost"
    "renewal-that-extends-nothing"         RenewExtendsNothing "laws::alive"
    "repeat-that-extends-nothing"          RepeatExtendsNothing "laws::alive"
    "claims-remembered-by-the-client"      ReleasesOwnOnly     "laws::named_by_the_caller"
    "request-that-waits-for-the-lock"      Waits               "laws::never_waits_for_another_owner"
    "dropped-request-that-lives-on"        DropLivesOn         "laws::droppable"
    "word-of-the-server-for-an-error"      AnswerForError      "laws::honest"
    "record-of-any-claim"                  WritesForAnyone     "records::only_the_holder_writes_a_record"
    "record-write-refused-when-repeated"   RefusesRepeatedWrite "records::a_write_can_be_repeated_but_replaces_nothing_newer"
    "write-that-notifies-nobody"           ForgetsFollowers    "records::a_write_notifies_those_who_watch_the_record"
    "eviction-that-nobody-learns-of"       HidesEviction       "inspection::an_evicted_holder_stops_before_the_next_one_starts"
    "renewals-that-add-up"                 RenewAdds           "deadlines::renewals_restart_the_lease_and_do_not_add_up"
    "repeats-that-add-up"                  RepeatAdds          "deadlines::repeated_acquires_restart_the_lease_and_do_not_add_up"
    "lease-shorter-than-reported"          OverstatesLease     "deadlines::a_grant_inherits_no_deadline_from_the_last_holder"
    "lease-longer-than-reported"           KeepsTooLong        "deadlines::a_grant_inherits_no_deadline_from_the_last_holder"
    "renewal-of-another-owners-lease"      RenewsAnyone        "deadlines::requests_of_other_claims_move_no_deadline"
    "busy-attempt-that-shortens-the-lease" BusyShortens        "deadlines::a_busy_attempt_does_not_shorten_the_holders_lease"
    "lease-counted-from-after-a-pause"     SinceResuming       "deadlines::a_reply_that_is_read_late_adds_nothing_to_the_lease"
    "waiter-that-loses-its-place"          Requeues            "deadlines::a_waiter_that_asks_again_keeps_its_place"
    "token-kept-through-expiry"            TokenRepeats        "deadlines::an_owner_whose_lease_has_ended_gets_a_larger_token"
    "record-of-an-expired-claim"           WritesForAnyone     "deadlines::an_owner_whose_lease_has_ended_writes_no_record"
    "record-that-extends-the-lease"        WriteExtends        "deadlines::a_record_moves_no_deadline_and_outlives_it"
    "record-that-ends-the-lease"           WriteReleases       "deadlines::a_record_moves_no_deadline_and_outlives_it"
    "record-that-ends-with-the-lease"      RecordExpires       "deadlines::a_record_moves_no_deadline_and_outlives_it"
    "record-refused-to-another-client"     WritesOwnOnly       "records::only_the_holder_writes_a_record"
    "record-write-without-its-condition"   IgnoresExpected     "records::a_write_can_require_a_version"
    "names-that-ignore-case"               FoldsCase           "names::names_that_look_alike_are_held_at_the_same_time"
    "busy-after-a-pause"                   Hesitates           "laws::a_busy_answer_takes_no_longer_than_a_grant"
    "acquire-in-two-steps"                 ChecksThenTakes     "races::one_of_two_interleaved_acquires_wins"
    "release-in-two-steps"                 ChecksThenFrees     "races::a_paused_release_leaves_the_next_holder_alone"
    "acquire-that-arrives-late"            ArrivesLate         "races::a_dropped_acquire_has_no_effect_after_its_release"
    ;
    "read-from-a-cache"                    CachesReads         "store_rules::a_read_sees_the_last_write_of_any_client"
    "create-that-overwrites"               CreateOverwrites    "store_rules::a_create_replaces_no_document"
    "replacement-of-any-version"           IgnoresVersion      "store_rules::only_the_current_version_is_replaced"
    "conflict-for-the-current-version"     RefusesAnnotations  "store_rules::only_the_current_version_is_replaced"
    "replacement-that-creates"             ReplaceCreates      "store_rules::a_replacement_creates_no_document"
    "write-in-two-steps"                   ChecksThenWrites    "store_rules::one_of_two_interleaved_writes_succeeds"
    "version-that-stays"                   SameVersion         "store_rules::a_version_changes_with_each_write_and_only_then"
    "version-that-a-read-changes"          ReadMovesVersion    "store_rules::a_version_changes_with_each_write_and_only_then"
    "write-that-is-sent-twice"             RepeatsWrites       "store_rules::a_write_whose_reply_is_lost_is_not_sent_again"
    "refusal-for-a-lost-reply"             RefusalForError     "store_rules::a_request_without_a_reply_has_a_transient_error"
    "conflict-for-an-error"                ConflictForError    "store_rules::a_request_without_a_reply_has_a_transient_error"
    "stamp-that-is-too-old"                OldStamp            "store_rules::the_times_give_the_age_of_a_lease"
    "stamp-that-a-read-moves"              ReadMovesStamp      "store_rules::the_times_give_the_age_of_a_lease"
};

/// Wraps the backend in the chosen mutant, if there is one.
pub(crate) fn wrap(backend: Arc<dyn Backend>) -> Arc<dyn Backend> {
    let Some(Target::Backend(fault)) = chosen() else { return backend };
    Arc::new(Mutant::new(fault, backend))
}

/// Wraps the store in the chosen mutant, if there is one.
pub(crate) fn wrap_store(store: Arc<dyn Store>) -> Arc<dyn Store> {
    let Some(Target::Store(fault)) = chosen() else { return store };
    Arc::new(StoreMutant::new(fault, store))
}

fn chosen() -> Option<Target> {
    let chosen = env::var(CHOSEN).ok()?;
    let mutant = LAW_MUTANTS.iter().find(|mutant| mutant.name == chosen);
    let mutant = mutant.unwrap_or_else(|| panic!("{CHOSEN}={chosen}: there is no such mutant"));
    Some(mutant.fault)
}

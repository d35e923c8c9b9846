//! Short sequences of requests by several claims. `lockstep/step.rs` says what each step demands, and
//! `lockstep/variant.rs` lists the ways in which each sequence is played.

mod evictions;
mod leases;
mod queues;
mod sharing;

use lock_core::guarantees::Promise;

use self::{evictions::*, leases::*, queues::*, sharing::*};
use crate::{
    Need,
    case::{Case, case},
    law::Law,
};

const FIFO: Need = Need::Promised(Promise::Fifo);
const INSPECTION: Need = Need::Promised(Promise::Inspection);
const SHARES: Need = Need::Promised(Promise::Shares);

pub(crate) const CASES: &[Case] = &[
    case!(a_release_after_the_lease_frees_nothing).checks(Law::Exact),
    case!(a_renewal_after_the_lease_takes_nothing_from_the_next_holder).checks(Law::Exact),
    case!(a_renewal_keeps_the_lock_for_exactly_another_lease).checks(Law::Alive),
    case!(a_short_lease_that_is_handed_over_ends_on_time).checks(Law::Alive),
    case!(a_long_lease_that_is_handed_over_outlasts_its_predecessor).checks(Law::Alive),
    case!(the_waiter_of_a_dead_holder_is_woken).checks(Law::NeverWaits),
    case!(a_waiter_that_leaves_passes_nothing_on).checks(Law::Exclusion),
    case!(a_lock_whose_waiters_have_left_is_free).checks(Law::Exact),
    case!(a_waiter_that_expires_passes_nothing_on).checks(Law::Exclusion),
    case!(a_waiter_that_leaves_after_its_turn_came_passes_the_lock_on, FIFO),
    case!(a_short_waiter_at_the_end_of_the_queue_expires_alone, FIFO).checks(Law::Exact),
    case!(a_shorter_lease_overtakes_nobody, FIFO),
    case!(a_newcomer_stays_behind_the_waiter_of_a_dead_holder, FIFO),
    case!(an_expired_holder_queues_behind_its_waiters, FIFO),
    case!(the_second_waiter_of_a_dead_holder_does_not_overtake_the_first, FIFO),
    case!(a_lock_that_was_handed_to_a_dead_waiter_passes_on, FIFO).checks(Law::Alive),
    case!(an_eviction_ends_with_the_lease, INSPECTION).checks(Law::Inspection),
    case!(an_evicted_holder_that_expires_makes_way_for_its_waiter, INSPECTION).checks(Law::Inspection),
    case!(an_evicted_permit_stays_taken_until_its_release, INSPECTION, SHARES).checks(Law::Inspection),
    case!(two_permits_fill_a_lock, SHARES).checks(Law::Shares),
    case!(a_reader_that_renews_keeps_writers_out, SHARES).checks(Law::Shares),
    case!(a_reader_that_asks_again_keeps_writers_out, SHARES).checks(Law::Shares),
    case!(a_short_reader_leaves_a_long_one_alone, SHARES).checks(Law::Shares),
    case!(a_long_reader_that_leaves_takes_its_lease_with_it, SHARES).checks(Law::Shares),
    case!(readers_that_enter_together_keep_their_own_leases, SHARES).checks(Law::Shares),
    case!(a_writer_that_leaves_the_queue_admits_only_what_fits, SHARES).checks(Law::Shares),
    case!(a_reader_does_not_pass_a_writer_when_a_waiter_leaves, SHARES).checks(Law::Shares),
    case!(a_dead_writer_in_the_queue_holds_up_no_reader, SHARES).checks(Law::Shares),
    case!(readers_follow_a_dead_writer, SHARES).checks(Law::Shares),
    case!(a_reader_that_keeps_asking_keeps_its_place, SHARES).checks(Law::Shares),
];

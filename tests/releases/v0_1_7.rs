//! A program for the release 0.1.7. Never edit it: it stands for the programs that we cannot edit.
//!
//! It uses what that release has added, apart from `lock_bench::compare_with`, which `bench/tests/own_backend` calls.

use polylock::guarantees::{Guarantees, Scope};

#[test]
fn a_backend_can_set_readers_ask_together() {
    let mut guarantees = Guarantees::nothing("mine", Scope::Network);
    assert!(!guarantees.readers_ask_together);
    guarantees.readers_ask_together = true;
    assert_ne!(guarantees, Guarantees::nothing("mine", Scope::Network));
}

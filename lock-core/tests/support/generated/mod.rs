//! Checks a property on generated input. Other crates include this file too.
//!
//! A property is a function that takes [`Seeds`] and calls [`Seeds::check`]. List it in [`properties!`] to get two
//! tests: one in the module `fixed`, and a longer one in the module `full`.
#![allow(
    dead_code,
    clippy::unwrap_used,
    reason = "each crate uses only a part, and a test fails by panicking"
)]

pub(crate) mod encodings;
pub(crate) mod texts;

use std::{
    env,
    io::{self, Write},
    process,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use proptest::{
    strategy::Strategy,
    test_runner::{Config, RngSeed, TestRunner},
};

/// The environment variable that sets how long each property runs with fresh seeds, such as `5m`.
const LENGTH: &str = "POLYLOCK_GENERATE_FOR";

#[derive(Clone, Copy)]
pub(crate) enum Seeds {
    /// Every run checks the same inputs.
    Fixed,
    /// Every run checks new inputs, for 20 seconds unless [`LENGTH`] is set.
    Fresh,
}

impl Seeds {
    /// Checks `cases` inputs for each seed. If `property` panics, this fails with the simplest input that it can find.
    pub(crate) fn check<S: Strategy>(self, cases: u32, inputs: S, property: impl Fn(S::Value)) {
        let (rng_seed, length) = match (self, env::var(LENGTH)) {
            (Self::Fixed, _) => (RngSeed::Fixed(1), Duration::ZERO),
            (Self::Fresh, Ok(text)) => {
                (RngSeed::Random, lock_core::backend::parse_duration(&text).expect(LENGTH))
            }
            (Self::Fresh, Err(_)) => (RngSeed::Random, Duration::from_secs(20)),
        };
        let config = Config { cases, rng_seed, failure_persistence: None, ..Config::default() };
        let (began, started) = (Instant::now(), watchdog());
        loop {
            let result = TestRunner::new(config.clone()).run(&inputs, |input| {
                let _ = started.send(format!("{input:?}"));
                property(input);
                Ok(())
            });
            if let Err(error) = result {
                panic!("{error}");
            }
            if began.elapsed() >= length {
                return;
            }
        }
    }
}

/// Ends the test program if no further input is sent for two minutes. A timeout cannot stop a loop that never yields.
fn watchdog() -> mpsc::Sender<String> {
    let ((sender, inputs), mut last) = (mpsc::channel(), String::new());
    thread::spawn(move || {
        loop {
            match inputs.recv_timeout(Duration::from_secs(120)) {
                Ok(input) => last = input,
                Err(RecvTimeoutError::Disconnected) => return,
                Err(RecvTimeoutError::Timeout) => {
                    // `eprintln` would write to the test's captured output, which is lost at the exit.
                    let _ = writeln!(io::stderr(), "a property hangs for this input: {last}");
                    process::exit(1);
                }
            }
        }
    });
    sender
}

macro_rules! properties {
    ($($property:ident),+ $(,)?) => {
        mod fixed {
            $(#[test]
            fn $property() {
                super::$property(super::Seeds::Fixed);
            })+
        }

        mod full {
            $(#[test]
            #[ignore = "slow: run `cargo xtask test --full`"]
            fn $property() {
                super::$property(super::Seeds::Fresh);
            })+
        }
    };
}

pub(crate) use properties;

//! `polylock bench` in a build without the benchmark.

use crate::{
    args::{Bench, bench::HOW},
    output::exit::{self, Failure},
};

pub(crate) fn bench(_: &Bench, _verbose: u8) -> Result<u8, Failure> {
    Err(Failure::new(exit::BENCH_USAGE, HOW))
}

//! `polylock bench` in a build without the benchmark.

use crate::{
    args::{Bench, bench::how_to_install},
    output::exit::{self, Failure},
};

pub(crate) fn bench(_: &Bench, _verbose: u8) -> Result<u8, Failure> {
    Err(Failure::new(exit::BENCH_USAGE, how_to_install()))
}

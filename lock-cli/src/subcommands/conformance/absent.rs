//! `polylock conformance` in a build without the suite.

use crate::{
    args::Conformance,
    output::exit::{Exit, Failure},
};

pub(crate) fn conformance(_: &Conformance) -> Result<Exit, Failure> {
    Err(Failure::usage(
        "the conformance suite is not in this build; to add it, run this in a clone on Linux: \
         cargo install --locked --path lock-cli --features conformance",
    ))
}

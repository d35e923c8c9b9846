//! `polylock conformance` in a build without the suite.

use crate::{
    args::Conformance,
    output::{
        exit::{Exit, Failure},
        features,
    },
};

pub(crate) fn conformance(_: &Conformance) -> Result<Exit, Failure> {
    let line = features::install_with("conformance");
    Err(Failure::usage(format!(
        "the conformance suite is not in this build; to add it, run this in a clone on Linux: {line}"
    )))
}

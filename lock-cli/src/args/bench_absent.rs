//! The arguments of `polylock bench` in a build without the benchmark.

use std::ffi::OsString;

use crate::output::features;

pub(crate) fn how_to_install() -> String {
    let line = features::install_with("bench");
    format!("the benchmark is not in this build; to add it, run this in a clone on Linux: {line}")
}

#[derive(Debug, clap::Args)]
#[command(after_help = how_to_install())]
pub(crate) struct Bench {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    _rest: Vec<OsString>,
}

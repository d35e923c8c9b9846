//! `cargo xtask package`: builds every package from what would be published.

use crate::step::{Result, cargo, run};

pub(crate) fn package() -> Result {
    // Packages that depend on each other are taken from this workspace, as if they were published already.
    run("packages", &mut cargo("package --workspace --exclude xtask --all-features --allow-dirty"))
}

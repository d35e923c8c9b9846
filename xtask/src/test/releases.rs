//! The earlier releases, taken from git: their commands for rolling upgrades, their Python tests, and their API.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    step::{Result, cargo, lean, run},
    tools, workspace,
};

/// The number and the commit of each release, the oldest first.
const RELEASES: [(&str, &str); 10] = [
    ("0.1.0", "e7c0c12"),
    ("0.1.1", "c24c0ef"),
    ("0.1.2", "c67725e"),
    ("0.1.3", "0398558"),
    ("0.1.4", "bdd9dfe"),
    ("0.1.5", "845f6728"),
    ("0.1.6", "3e9d2af5"),
    ("0.1.7", "2bae9eab"),
    ("0.1.8", "50a8fdc6"),
    ("0.1.9", "38ec2a3c"),
];

const FIRST_WITH_PYTHON: &str = "0.1.2";

/// Builds the command of each release if necessary. Returns the environment variable that points the tests to these
/// commands.
pub(super) fn build_commands() -> Result<(&'static str, PathBuf)> {
    let folder = folder()?;
    for (release, commit) in RELEASES {
        let program = folder.join(release).join("polylock");
        if !program.exists() {
            let mut build = cargo("build --locked --manifest-path lock-cli/Cargo.toml --features all");
            build
                .current_dir(source(&folder, release, commit)?)
                .env("CARGO_TARGET_DIR", folder.join("target"));
            run(&format!("the command of {release}"), &mut lean(build))?;
            fs::copy(folder.join("target/debug/polylock"), program)?;
        }
    }
    Ok(("POLYLOCK_RELEASES", folder))
}

/// Unpacks each release that has a Python package. Returns its number and its folder `python`.
pub(super) fn python_folders() -> Result<Vec<(&'static str, PathBuf)>> {
    let folder = folder()?;
    let releases = RELEASES.into_iter().skip_while(|(release, _)| *release != FIRST_WITH_PYTHON);
    releases
        .map(|(release, commit)| Ok((release, source(&folder, release, commit)?.join("python"))))
        .collect()
}

/// Checks that the API of each library is compatible with the last release.
pub(super) fn check_semver() -> Result {
    let ([.., (last, commit)], folder) = (RELEASES, folder()?);
    let old = describe_api(&source(&folder, last, commit)?, &folder)?;
    let today = folder.join("today/source");
    workspace::copy_tree(&today)?;
    let new = describe_api(&today, &folder)?;
    for library in workspace::names(&old, "json")? {
        let file = Path::new(&library).with_extension("json");
        let mut check = tools::cargo_with("cargo-semver-checks", "semver-checks --release-type minor")?;
        check.arg("--baseline-rustdoc").arg(old.join(&file)).arg("--current-rustdoc").arg(new.join(&file));
        run(&format!("{library} beside {last}"), &mut check)?;
    }
    Ok(())
}

/// Writes rustdoc's JSON of each library into a folder beside `source`, and returns that folder.
///
/// `cargo semver-checks` would do this itself, but compile all dependencies again for each library.
fn describe_api(source: &Path, folder: &Path) -> Result<PathBuf> {
    let flags = "-Z unstable-options --output-format=json --document-private-items --document-hidden-items";
    let mut doc = cargo("doc --locked --workspace --all-features --no-deps --lib");
    doc.current_dir(source).env("CARGO_TARGET_DIR", folder.join("target"));
    run(
        "the API",
        doc.env("RUSTC_BOOTSTRAP", "1").env("RUSTDOCFLAGS", format!("{flags} --cap-lints=allow")),
    )?;
    let api = source.with_file_name("api");
    if api.exists() {
        fs::remove_dir_all(&api)?;
    }
    fs::rename(folder.join("target/doc"), &api)?;
    Ok(api)
}

fn folder() -> Result<PathBuf> {
    let folder = workspace::output()?.join("../releases");
    fs::create_dir_all(&folder)?;
    Ok(folder.canonicalize()?)
}

/// Unpacks the files of a release. The files get the current time, so that Cargo does not reuse the build of another
/// release.
///
/// The release's Cargo configuration is left out, because Cargo could not merge it with that of this checkout.
fn source(folder: &Path, release: &str, commit: &str) -> Result<PathBuf> {
    let source = folder.join(release).join("source");
    fs::create_dir_all(&source)?;
    let mut unpack = Command::new("bash");
    let script = r#"git archive "$0" | tar -x -m -C "$1" && rm -f "$1/.cargo/config.toml""#;
    unpack.args(["-o", "pipefail", "-c", script, commit]).arg(&source);
    run(&format!("the files of {release}, from the history"), unpack.current_dir(workspace::root()))
        .map_err(|error| format!("{error}\nIn a shallow clone, run `git fetch --unshallow` first."))?;
    Ok(source)
}

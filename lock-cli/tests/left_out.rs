//! Tells whoever runs `cargo test` which tests Cargo has left out. This program contains no tests.

const NOTE: &str = "
`cargo test` runs the tests that need no server. Besides the tests that it reports as ignored,
it leaves out those of the network backends, of upgrades and of the generated documentation.
These commands run the rest:

    cargo xtask test                                  # the tests on real servers
    cargo xtask test kubernetes s3 mysql-8.4 python   # the tests that need conda-forge or PyPI
    cargo xtask test --full                           # the slow tests
";

fn main() {
    if !std::env::args().any(|argument| argument == "--list") {
        eprintln!("{NOTE}");
    }
}

//! `polylock`, the command. Its code is a library, so that the Python package can build the same program.

fn main() -> std::process::ExitCode {
    polylock_cli::main()
}

//! The `polylock` command that the wheel includes. It is in the same package as the native module, so that their
//! dependencies are compiled only once.

fn main() -> std::process::ExitCode {
    polylock_cli::main()
}

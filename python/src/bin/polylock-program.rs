//! The program `polylock` of the wheel. In one package with the module, it shares the build of every dependency.

fn main() -> std::process::ExitCode {
    polylock_cli::main()
}

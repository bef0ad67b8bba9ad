//! The entry point of `cargo xtask`. Run `cargo xtask help` to list the tasks.

fn main() -> std::process::ExitCode {
    xtask::main()
}

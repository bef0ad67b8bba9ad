//! The launcher of the project's own tasks: `cargo xtask help`.

fn main() -> std::process::ExitCode {
    xtask::main()
}

//! A server that hosts the `Hall` resource and supports every `atomix` command.

fn main() -> std::process::ExitCode {
    atomix_cli::run(|registry| registry.with::<theatre::Hall>())
}

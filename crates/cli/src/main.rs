//! The `atomix` binary.

use std::process::ExitCode;

fn main() -> ExitCode {
    atomix_cli::run(|registry| registry)
}

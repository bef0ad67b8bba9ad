//! A version of the `atomix` binary with a custom storage backend and a custom resource.
//!
//! Its servers store their data in redb, and host the `Hall` resource from the theater example. It supports
//! every `atomix` command, including the demo:
//!
//! ```text
//! cargo run -p example-own-storage --bin atomix-redb -- demo
//! ```

use std::process::ExitCode;

use atomix_cli::exit::{Exit, Failure};
use atomix_storage_redb::{RedbOptions, RedbStorage};

fn main() -> ExitCode {
    let register = |registry: atomix::Registry| registry.with::<theatre::Hall>();
    atomix_cli::run_with(register, |directory| match RedbStorage::open(directory, RedbOptions::default()) {
        Ok(storage) => Ok(Box::new(storage)),
        Err(error) => Err(Failure::new(Exit::DataDirectory, error.to_string())),
    })
}

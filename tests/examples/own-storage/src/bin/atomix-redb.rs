//! The binary `atomix` with another storage and a resource of its own: its servers keep their data in redb, and host
//! halls. It has all commands of `atomix`, such as the demo.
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

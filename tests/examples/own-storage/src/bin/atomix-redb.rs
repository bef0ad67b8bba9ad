//! The binary `atomix` with another storage: its servers keep their data in redb. It has all commands of
//! `atomix`, such as the demo.
//!
//! ```text
//! cargo run -p example-own-storage --bin atomix-redb -- demo
//! ```

use std::process::ExitCode;

use atomix_cli::exit::{Exit, Failure};
use atomix_storage_redb::{RedbOptions, RedbStorage};

fn main() -> ExitCode {
    atomix_cli::run_over(|directory| match RedbStorage::open(directory, RedbOptions::default()) {
        Ok(storage) => Ok(Box::new(storage)),
        Err(error) => Err(Failure::new(Exit::DataDirectory, error.to_string())),
    })
}

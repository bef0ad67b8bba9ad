//! The binary `atomix`. A program whose servers have their own resources calls [`run`], and is then such a
//! binary itself.
//!
//! Only [`run()`], [`run_over`] and [`run_with`] are an interface for programs. To use a cluster, depend on the
//! crate `atomix`. The commands use its public interface too. The other public modules are for the tests and
//! benchmarks of this project.

// A module uses only those before it in `LAYERS` of `tests/usage/modules.rs`.

#![forbid(unsafe_code)]
// These macros panic, or block, if standard error can't be written. Use the module `stderr`.
#![deny(clippy::print_stderr, clippy::dbg_macro)]

#[cfg(not(unix))]
compile_error!(
    "the command line of Atomix needs Linux or macOS: on other systems, use the crate `atomix` in a program"
);

mod args;
mod client;
pub mod cluster;
mod demo;
mod etcd;
pub mod exit;
mod job;
mod legacy;
mod manuals;
mod operations;
mod output;
mod resources;
mod run;
mod server;
pub mod signals;
mod transfer;

pub use crate::operations::status;
pub use crate::output::table;
pub use crate::run::{check_arguments, run, run_over, run_with};

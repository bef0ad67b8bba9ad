//! The `atomix` command-line tool, as a library.
//!
//! Use this crate to build your own version of the `atomix` binary. Call [`run()`] to add custom resources to
//! its servers, [`run_over`] to use a custom storage backend, or [`run_with`] to do both.
//!
//! Those three functions are the only interface for applications. The public modules exist for the tests and
//! benchmarks of Atomix itself. If you only want to use a cluster, depend on the `atomix` crate instead,
//! whose public API the commands also use.

// To prevent import cycles, `LAYERS` in `tests/usage/modules.rs` puts this crate's modules in order. A module
// may only use the ones listed before it.

#![forbid(unsafe_code)]
// These macros panic or block if standard error isn't writable. Use the `stderr` module instead.
#![deny(clippy::print_stderr, clippy::dbg_macro)]

#[cfg(not(unix))]
compile_error!(
    "the Atomix command-line tool requires Linux or macOS; on other systems, use the `atomix` crate as a \
     library"
);

mod args;
mod client;
pub mod cluster;
mod demo;
mod etcd;
pub mod exit;
#[cfg(test)]
mod fixture;
mod job;
mod legacy;
mod manuals;
mod operations;
mod output;
#[cfg(test)]
mod reference;
mod resources;
mod run;
mod server;
pub mod signals;
mod transfer;

pub use crate::operations::status;
pub use crate::output::table;
pub use crate::run::{check_arguments, run, run_over, run_with};

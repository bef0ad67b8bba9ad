//! What the tasks in `xtask` and the benchmarks in `xtask/bench` share: errors, calls of other programs, and
//! real servers under load.

#![cfg_attr(feature = "servers", expect(missing_debug_implementations, reason = "nothing prints a load"))]

#[macro_use]
pub mod task;

pub mod command;
#[cfg(feature = "servers")]
pub mod figures;
pub mod history;
#[cfg(feature = "servers")]
pub mod load;
#[cfg(feature = "servers")]
pub mod server;

//! Code shared by the tasks in `xtask` and the benchmarks in `xtask/bench`. It handles errors, runs other
//! programs, and puts real servers under load.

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

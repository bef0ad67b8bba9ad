//! Load generators, figures and counters for the benchmarks in `xtask`, `xtask/peers` and `xtask/consensus`.
//! It knows no measured system.
//!
//! | module | contents |
//! |---|---|
//! | [`workers`] | tasks that each have one operation outstanding |
//! | [`figures`] | rate, latency and pauses of operations |
//! | [`rounds`] | medians and ratios of repeated measurements |
//! | [`machine`] | processor time and memory of processes, and durable writes of the disk alone |
//! | [`text`] | numbers and Markdown tables |

pub mod figures;
pub mod machine;
pub mod rounds;
pub mod text;
pub mod workers;

/// The result of a measurement, or the reason why it failed.
pub type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

//! Load generators, statistics and counters for all benchmarks. They know no measured system.

mod alarm;
pub(crate) mod machine;
pub(crate) mod pace;
pub(crate) mod proxy;
pub(crate) mod rounds;
pub(crate) mod text;
pub(crate) mod workers;

//! Load generators, statistics and counters for all benchmarks. They know no measured system.

pub(crate) mod machine;
pub(crate) mod rounds;
pub(crate) mod text;
pub(crate) mod workers;

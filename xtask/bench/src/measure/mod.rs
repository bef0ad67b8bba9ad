//! Load generators, statistics and counters that the benchmarks share. None of this code depends on the
//! system being measured.

mod alarm;
pub(crate) mod machine;
pub(crate) mod pace;
pub(crate) mod proxy;
pub(crate) mod quiet_disk;
pub(crate) mod rounds;
pub(crate) mod text;
pub(crate) mod workers;

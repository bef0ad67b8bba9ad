//! The command line.

use std::num::NonZeroUsize;
use std::time::Duration;

use crate::measure::text::seconds;

/// Measures consensus alone, with three members in memory, and prints a Markdown table.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Measurements of each system at each load.
    #[arg(long, default_value = "5")]
    pub(crate) rounds: NonZeroUsize,
    /// Length of one measurement. A warm-up of a quarter of it comes first.
    #[arg(long, default_value = "2", value_parser = seconds)]
    pub(crate) seconds: Duration,
    /// Numbers of outstanding writes, one row each.
    #[arg(long, default_value = "1,64,1024", value_delimiter = ',')]
    pub(crate) outstanding: Vec<NonZeroUsize>,
    /// Threads of the members' runtime.
    #[arg(long, default_value = "2")]
    pub(crate) member_threads: NonZeroUsize,
    /// Threads of the clients' runtime. With 0, the clients run on the members' runtime.
    #[arg(long, default_value = "1")]
    pub(crate) client_threads: usize,
}

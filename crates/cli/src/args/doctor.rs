//! Options of `atomix doctor`.

use std::time::Duration;

use clap::Args;

use super::ClusterQuery;
use super::values::{duration, size};

#[derive(Debug, Args)]
#[command(mut_arg("timeout", |timeout| timeout.default_value("3s").help("Timeout for each answer")))]
#[command(after_help = "\
Examples:
  atomix doctor --cluster 127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703
  atomix doctor --json --long-wait 1h --cluster 127.0.0.1:8701

Changes nothing, and also works without a leader. With rules, it needs the right `manage` at /.
Exits with 0 if the cluster is healthy, with 8 after a warning, and with 9 after a critical finding. Exits with 3 if no server answers.")]
pub(crate) struct Doctor {
    #[command(flatten)]
    pub(crate) query: ClusterQuery,
    /// Report resources from this size on [default: 256MiB]
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub(crate) large_resource: Option<u64>,
    /// Report waits for locks, permits, barriers, latches and outcomes of tasks from this length on [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) long_wait: Option<Duration>,
    /// Report certificates of servers that end within this time; critical in its last seventh [default: 14d]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) ending_certificate: Option<Duration>,
    /// Report the last backup from this age on [default: 2d]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) old_backup: Option<Duration>,
    /// Report clients and sessions from this many requests per second on [default: only while a limit refuses requests]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) busy_client: Option<u64>,
}

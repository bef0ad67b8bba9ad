//! Options of `atomix doctor`.

use std::time::Duration;

use clap::Args;

use super::ClusterQuery;
use super::values::{duration, size};

#[derive(Debug, Args)]
#[command(mut_arg("timeout", |timeout| timeout.default_value("3s").help("How long to wait for each response")))]
#[command(after_help = "\
Examples:
  atomix doctor --cluster 127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703
  atomix doctor --json --long-wait 1h --cluster 127.0.0.1:8701

The doctor doesn't change anything, and works even when the cluster has no leader. If the cluster
has ACL rules, you need the `manage` permission at /.

Findings are printed with the most severe first, each with a suggested fix. They are followed by the
number of additional voters that can fail before the cluster loses its majority, and by an overview
of the cluster.

Columns of the table of servers:
  server     The server's ID.
  address    The server's address.
  role       What the server is doing, such as `leader` or `follower`, or `unreachable`.
  ready      Whether the server passes its readiness check.
  version    The version of Atomix that it runs.
  state      The approximate size of all resources in a snapshot.
  memory     The memory that the server's process is using.
  disk free  The free space on the disk that holds its data directory.

Other tables, which are left out when they are empty:
  largest resources  The resource type (kind), number of entries and size of the largest resources.
  busiest resources  The resources that receive the most requests per second.
  busiest clients    The clients that send the most requests per second, across all their sessions.
  busiest sessions   The IDs of the sessions that send the most requests per second.
  longest waits      The resources that clients have been waiting for the longest. The `for` column
                     shows how long.

Exits with 0 if the cluster is healthy, with 8 if the most severe finding is a warning, and with 9
if there is a critical finding. Exits with 3 if no server responds.")]
pub(crate) struct Doctor {
    #[command(flatten)]
    pub(crate) query: ClusterQuery,
    /// Report resources that are at least this large [default: 256MiB]
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub(crate) large_resource: Option<u64>,
    /// Report clients that have been waiting at least this long for a lock, permit, barrier, latch or task
    /// outcome [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) long_wait: Option<Duration>,
    /// Report server certificates that expire within this time. The finding becomes critical when a seventh
    /// of this time is left [default: 14d]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) ending_certificate: Option<Duration>,
    /// Report the latest backup if it is at least this old [default: 2d]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) old_backup: Option<Duration>,
    /// Report clients and sessions that send at least this many requests per second [default: only those that
    /// are hitting a limit]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) busy_client: Option<u64>,
}

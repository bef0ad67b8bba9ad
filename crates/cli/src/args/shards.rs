//! Commands for shards.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::values::duration;
use super::{At, Job, ResourceQuery, StatusQuery};

/// Which shards there are.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub(crate) struct ShardLayout {
    /// Number of shards; they are numbered from 0
    #[arg(long, value_name = "NUMBER")]
    pub(crate) shards: Option<u32>,
    /// Names of the shards, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(crate) names: Option<Vec<String>>,
}

/// A member that runs a command for each of its shards.
#[derive(Debug, Args)]
pub(crate) struct ShardRun {
    #[command(flatten)]
    pub(crate) at: At,
    #[command(flatten)]
    pub(crate) layout: ShardLayout,
    /// Name of this member: unique, and the same after a restart, such as the name of the host
    #[arg(long, value_name = "NAME")]
    pub(crate) member: String,
    /// Data that other clients get with the owner of a shard, such as an address
    #[arg(long, value_name = "DATA", allow_hyphen_values = true)]
    pub(crate) data: Option<String>,
    /// The data is JSON
    #[arg(long, requires = "data")]
    pub(crate) json: bool,
    /// Time for which the shards of this member wait for its next process
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub(crate) restart_grace: Duration,
    /// Release of the command, such as its version; then a rolling deployment moves each shard about once
    #[arg(long, value_name = "NAME")]
    pub(crate) release: Option<String>,
    /// At a signal, hand the shards over to the other members at once
    #[arg(long)]
    pub(crate) hand_over: bool,
    #[command(flatten)]
    pub(crate) job: Job,
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix shards run /orders --shards 16 --member web-1 --cluster 127.0.0.1:8701 -- ./consume.sh
  atomix shards status /orders --cluster 127.0.0.1:8701
  atomix shards owner /orders order-4711 --cluster 127.0.0.1:8701")]
pub(crate) enum Shards {
    /// Runs a command once for each shard that this member owns
    #[command(after_help = "\
Examples, on each machine:
  atomix shards run /orders --shards 16 --member web-1 --data 10.0.0.7:80 --cluster 127.0.0.1:8701 -- ./consume.sh
  atomix shards run /regions --names eu,us,asia --member web-1 --hand-over --cluster 127.0.0.1:8701 -- ./sync.sh

Creates the shards if there are none. Without --shards or --names, they must exist. The command gets ATOMIX_SHARD, its fencing token in
ATOMIX_SHARD_TOKEN, ATOMIX_SHARDS_PATH and ATOMIX_MEMBER_ID. For numbered shards it also gets ATOMIX_SHARD_COUNT.

When a shard moves or is lost, its command and all processes that it started get SIGTERM, and SIGKILL after --grace. They have ended before
another member gets the shard. A command that ends by itself starts again, after a pause of up to 10 s. After an outage of the cluster, this
process joins again. If another process has the same --member, this one waits until that one leaves.

SIGINT, SIGTERM, SIGHUP and SIGQUIT end all commands, and `shards run` exits with 0. The shards then wait for --restart-grace, so that a
restart moves nothing. With --hand-over, they move at once.")]
    Run(ShardRun),
    /// Prints the members with their numbers of shards, and the shards without an owner
    #[command(after_help = "\
Examples:
  atomix shards status /orders --cluster 127.0.0.1:8701
  atomix shards status /orders --json --cluster 127.0.0.1:8701

With --long or --json, also prints the client that holds each shard.")]
    Status(StatusQuery),
    /// Prints the member that owns a key, with its data
    #[command(after_help = "\
Examples:
  atomix shards owner /orders order-4711 --cluster 127.0.0.1:8701
  atomix shards owner /orders --shard 7 --json --cluster 127.0.0.1:8701

Prints shard, member, token and data, separated by tabs. Exits with 1 if the shard has no owner now.")]
    Owner {
        #[command(flatten)]
        look: ResourceQuery,
        /// The key; if the shards have names, the name of a shard
        #[arg(required_unless_present = "shard")]
        key: Option<String>,
        /// Number of a shard, in place of a key
        #[arg(long, value_name = "NUMBER", conflicts_with = "key")]
        shard: Option<u32>,
    },
    /// Changes the number or the names of the shards, also while members run
    #[command(after_help = "\
Examples:
  atomix shards set /orders --shards 32 --cluster 127.0.0.1:8701
  atomix shards set /regions --names eu,us,asia,africa --cluster 127.0.0.1:8701

Another number gives keys other shards. So all owners stop first, and then start again. New names disturb only the shards that must move.
Creates the shards if there are none. From then on, --shards and --names of `shards run` have no effect.")]
    Set {
        #[command(flatten)]
        at: At,
        #[command(flatten)]
        layout: ShardLayout,
    },
    /// Removes a member, so that its shards move to the others
    #[command(after_help = "\
Example:
  atomix shards remove /orders web-7 --cluster 127.0.0.1:8701

The shards of an absent member move at once. A member that runs stops its work, hands over, and ends with an error. If it hangs, also end
its session with `atomix session end`.")]
    Remove {
        #[command(flatten)]
        at: At,
        /// Name of the member
        member: String,
    },
}

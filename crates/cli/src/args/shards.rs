//! Arguments of `atomix shards`.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::values::duration;
use super::{At, Job, ResourceQuery, StatusQuery};

/// Options that define which shards exist.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub(crate) struct ShardLayout {
    /// Number of shards, which are numbered from 0
    #[arg(long, value_name = "NUMBER")]
    pub(crate) shards: Option<u32>,
    /// Comma-separated names of the shards
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(crate) names: Option<Vec<String>>,
}

/// Arguments of `atomix shards run`, which runs a command for each shard that this member owns.
#[derive(Debug, Args)]
pub(crate) struct ShardRun {
    #[command(flatten)]
    pub(crate) at: At,
    #[command(flatten)]
    pub(crate) layout: ShardLayout,
    /// Name of this member, such as the host name. It must be unique, and remain the same across restarts
    #[arg(long, value_name = "NAME")]
    pub(crate) member: String,
    /// Data that other clients receive when they look up one of this member's shards, such as its address
    #[arg(long, value_name = "DATA", allow_hyphen_values = true)]
    pub(crate) data: Option<String>,
    /// Parse --data as JSON
    #[arg(long, requires = "data")]
    pub(crate) json: bool,
    /// How long the cluster keeps this member's shards for it after it exits, so that a restart doesn't move
    /// them
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub(crate) restart_grace: Duration,
    /// Version of your application. If you set it, a rolling deployment moves each shard only about once
    #[arg(long, value_name = "NAME")]
    pub(crate) release: Option<String>,
    /// When stopped by a signal, hand the shards to the other members immediately instead of after
    /// --restart-grace
    #[arg(long)]
    pub(crate) hand_over: bool,
    #[command(flatten)]
    pub(crate) job: Job,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix shards run /orders --shards 16 --member web-1 --cluster 127.0.0.1:8701 -- ./consume.sh
  atomix shards status /orders --cluster 127.0.0.1:8701
  atomix shards owner /orders order-4711 --cluster 127.0.0.1:8701")]
pub(crate) enum Shards {
    /// Joins as a member, and runs one instance of a command for each shard that it is assigned
    #[command(after_help = "\
Examples (run on each machine):
  atomix shards run /orders --shards 16 --member web-1 --data 10.0.0.7:80 --cluster 127.0.0.1:8701 -- ./consume.sh
  atomix shards run /regions --names eu,us,asia --member web-1 --hand-over --cluster 127.0.0.1:8701 -- ./sync.sh

With --shards or --names, the shards are created if they don't exist yet. Without either option,
they must already exist.

Environment variables for your command:
  ATOMIX_SHARD        The number or name of the shard.
  ATOMIX_SHARD_TOKEN  The shard's fencing token.
  ATOMIX_SHARD_COUNT  The total number of shards. Not set if the shards have names.
  ATOMIX_SHARDS_PATH  The path of the shards resource.
  ATOMIX_MEMBER_ID    The name of this member.

When a shard moves to another member or is lost, its command and every process that the command
started receive SIGTERM, followed by SIGKILL within --grace. They are stopped before another member
gets the shard. A command that exits on its own is restarted after a delay of up to 10 seconds.

Each shard costs two processes, your command and its supervisor, and a few file descriptors.

This process rejoins automatically after a cluster outage. If another process is already using the
same --member name, this one waits as a standby until the other one leaves.

SIGINT, SIGTERM, SIGHUP and SIGQUIT stop all commands, and `shards run` then exits with 0. The
cluster keeps the shards for this member during --restart-grace, so that a restart doesn't move
them. With --hand-over, they move immediately.")]
    Run(ShardRun),
    /// Shows how many shards each member has, and which shards have no owner
    #[command(after_help = "\
Examples:
  atomix shards status /orders --cluster 127.0.0.1:8701
  atomix shards status /orders --json --cluster 127.0.0.1:8701

Columns:
  member    The member's name.
  state     `active` if the member is running, `absent` if it isn't, or `leaving` if it left or was
            removed but still holds shards. For an absent member, the time left until its shards
            move is also shown.
  session   The ID of the member's session, if it is active.
  assigned  The number of shards that are assigned to the member.
  owned     The number of shards that the member currently holds. This differs from `assigned` while
            shards are moving or the member is absent.
  stopping  The number of shards that the member was asked to release but still holds.
  standbys  The number of other processes that are waiting to take over the member's name.
  data      The data that the member provided, for example with --data.

With --long or --json, the output also shows which client holds each shard. Unlike other status
commands, this one doesn't turn on --long automatically in a terminal.")]
    Status(StatusQuery),
    /// Finds the shard for a key, and prints the member that owns it
    #[command(after_help = "\
Examples:
  atomix shards owner /orders order-4711 --cluster 127.0.0.1:8701
  atomix shards owner /orders --shard 7 --json --cluster 127.0.0.1:8701

Prints the shard, the member's name, the fencing token and the member's data, separated by tabs.
Exits with 1 if the shard currently has no owner.")]
    Owner {
        #[command(flatten)]
        look: ResourceQuery,
        /// Key to look up. If the shards have names, pass the name of a shard
        #[arg(required_unless_present = "shard")]
        key: Option<String>,
        /// Look up the shard with this number instead of a key
        #[arg(long, value_name = "NUMBER", conflicts_with = "key")]
        shard: Option<u32>,
    },
    /// Changes the number or names of the shards, even while members are running
    #[command(after_help = "\
Examples:
  atomix shards set /orders --shards 32 --cluster 127.0.0.1:8701
  atomix shards set /regions --names eu,us,asia,africa --cluster 127.0.0.1:8701

Changing the number of shards changes which shard each key belongs to, so all owners stop their work
before any of them starts again. Changing the names only interrupts the shards that have to move.

Creates the shards if they don't exist. After you run this command, the --shards and --names options
of `atomix shards run` are ignored.")]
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

If the member is absent, its shards move immediately. If it is running, it stops its work, releases
its shards and exits with an error. If it hangs instead, end its session with `atomix session end`.")]
    Remove {
        #[command(flatten)]
        at: At,
        /// Name of the member, as shown by `atomix shards status`
        member: String,
    },
}

//! `atomix upgrade`.

use std::time::Duration;

use clap::Subcommand;

use super::ClusterQuery;
use super::values::duration;

/// Commands for an upgrade of the servers.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix upgrade hold --cluster 127.0.0.1:8701
  atomix upgrade status --cluster 127.0.0.1:8701
  atomix upgrade finish --cluster 127.0.0.1:8701

When all voters and learners run a new release, the leader switches on what it adds. After that, the previous release may be unable to run.
A hold delays that moment, so that any or all servers can be rolled back. With rules, these commands need the right `manage` at `/`.")]
pub(crate) enum Upgrade {
    /// Keeps the present or the next upgrade open for a rollback
    #[command(after_help = "\
Examples:
  atomix upgrade hold --cluster 127.0.0.1:8701
  atomix upgrade hold --for 24h --cluster 127.0.0.1:8701

The hold replaces an earlier one. A leader before 0.1.3 can't store a hold: start the new servers with ATOMIX_HOLD_UPGRADES=manual instead.")]
    Hold {
        #[command(flatten)]
        look: ClusterQuery,
        /// End the hold after this time [default: at `atomix upgrade finish`]
        #[arg(long = "for", value_name = "DURATION", value_parser = duration)]
        time: Option<Duration>,
    },
    /// Prints the hold, what is not switched on yet, and the members that the upgrade waits for
    #[command(after_help = "\
Example:
  atomix upgrade status --cluster 127.0.0.1:8701")]
    Status(ClusterQuery),
    /// Switches on what all members have, and ends the hold; this can't be undone
    #[command(after_help = "\
Example:
  atomix upgrade finish --cluster 127.0.0.1:8701

While a member is down or runs an earlier release, the hold stays. If nothing can be switched on for that reason, the command exits with 1.")]
    Finish(ClusterQuery),
}

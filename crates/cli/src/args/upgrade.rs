//! Arguments of `atomix upgrade`.

use std::time::Duration;

use clap::Subcommand;

use super::ClusterQuery;
use super::values::duration;

/// Subcommands of `atomix upgrade`.
#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix upgrade hold --cluster 127.0.0.1:8701
  atomix upgrade status --cluster 127.0.0.1:8701
  atomix upgrade finish --cluster 127.0.0.1:8701

Once all voters and standbys run a new version, the leader finishes the upgrade by enabling that
version's features. After that, the previous version may no longer be able to run on the cluster's
data. A hold keeps the new features disabled, so that you can still roll back some or all of the
servers.

If the cluster has ACL rules, these commands require the `manage` permission at /.")]
pub(crate) enum Upgrade {
    /// Keeps the new features of the current or next upgrade disabled, so that you can still roll back
    #[command(after_help = "\
Examples:
  atomix upgrade hold --cluster 127.0.0.1:8701
  atomix upgrade hold --for 24h --cluster 127.0.0.1:8701

A new hold replaces any existing one.

A hold survives restarts, and remains even if you remove the --hold-upgrades setting that started
it. Its timer pauses while the cluster has no leader. A hold from that setting starts over after a
rollback.")]
    Hold {
        #[command(flatten)]
        look: ClusterQuery,
        /// End the hold automatically after this time [default: hold until `atomix upgrade finish`]
        #[arg(long = "for", value_name = "DURATION", value_parser = duration)]
        time: Option<Duration>,
    },
    /// Shows whether an upgrade is held, which features are still disabled, and which members it is waiting
    /// for
    #[command(after_help = "\
Example:
  atomix upgrade status --cluster 127.0.0.1:8701

Lines of the output:
  upgrade                  `in-progress` if some new features are still disabled, `held` if a hold is
                           keeping them disabled, `finished` if all are enabled, or `next-is-held` if
                           all are enabled and a hold is in place for the next upgrade.
  held                     How long the hold has been in place, and what created it.
  ends                     When the hold ends.
  hold-upgrades            The longest --hold-upgrades setting among the voters and standbys.
  changes not enabled yet  The new version's features, and the resource types that it changes. These
                           keep their old behavior until the upgrade is finished. A second table
                           explains each of them.
  waiting for              Members that don't support those changes yet, or aren't responding.")]
    Status(ClusterQuery),
    /// Enables the new features that all members support, and ends the hold. This can't be undone
    #[command(after_help = "\
Example:
  atomix upgrade finish --cluster 127.0.0.1:8701

The hold remains in place as long as a member is down or still runs an older version. If that
prevents the command from enabling any feature, it exits with 1.

The leader doesn't wait for a reserve member that is down or has a fixed role, so upgrade those
members first. With automatic roles, it doesn't wait for a server that shut down gracefully and has
no vote either.

If the command exits with 4, check `atomix upgrade status` before you try to roll back.")]
    Finish(ClusterQuery),
}

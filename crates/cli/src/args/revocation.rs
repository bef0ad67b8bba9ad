//! Commands that take grants away and end sessions.

use std::time::Duration;

use clap::Args;

use super::values::duration;
use super::{At, Cluster};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  atomix revoke /jobs/nightly --cluster 127.0.0.1:8701
  atomix revoke /jobs/nightly --token 31 --cluster 127.0.0.1:8701
  atomix revoke /downloads --session 26 --cluster 127.0.0.1:8701

Works on locks, semaphores, elections and shards. Waiting clients stay, and the next one goes on. A deposed leader becomes the last candidate. With --token,
a retry or a race can't hit the next holder. `atomix lock status` prints the session and the token, and `atomix holders` the client.

The next client gets the grant when the holder has let go. If the holder keeps it beyond --grace, the cluster ends the holder's session, with
all that the session holds. It then waits out the session timeout, so two holders never overlap. This goes on if the command is interrupted.

Prints the holders, and waits until they have lost their grants. Exits with 1 if it has revoked nothing, and with 4 if the wait fails. Needs
the right `manage` at the path.")]
pub(crate) struct Revoke {
    #[command(flatten)]
    pub(crate) at: At,
    /// Revoke only the grants of this session
    #[arg(long, value_name = "NUMBER")]
    pub(crate) session: Option<u64>,
    /// Revoke only the grant with this fencing token or epoch
    #[arg(long, visible_alias = "epoch", value_name = "NUMBER")]
    pub(crate) token: Option<u64>,
    /// Revoke the shares or permits of all holders
    #[arg(long, conflicts_with = "session")]
    pub(crate) all: bool,
    /// Time for a holder to let go before it loses its session, at most 24h [default: half of its session timeout]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) grace: Option<Duration>,
    /// Do not wait until the holders have lost their grants
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  atomix session end 26 --cluster 127.0.0.1:8701

The client learns of the end at once. The session keeps its locks until its timeout has passed, because a client that is out of reach counts on
them for that long. This goes on if the command is interrupted. `atomix revoke` is quicker if the holder lets go, and spares its other grants.

A client that recovers opens a new session. To keep it out, remove its rights with `atomix permit`.

Prints the client, and waits until the session has ended. Exits with 1 if no such session is open, and with 4 if the wait fails. Needs the
right `manage` at /.")]
pub(crate) struct EndSession {
    /// Id of the session
    #[arg(value_name = "SESSION")]
    pub(crate) session: u64,
    /// Do not wait until the session has ended
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}

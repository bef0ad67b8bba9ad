//! Arguments of `atomix revoke` and `atomix session end`.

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

Works on locks, semaphores, elections and shards. Waiting clients keep their places, and the next
one in line takes over. An elected leader that you revoke goes to the back of the line of
candidates.

Revoking a shard doesn't move it. The same member gets it again with a new token, which restarts its
handler. With --token, the member's other shards keep running, and its stop timeout is added to
--grace. To move a member's shards, use `atomix shards remove`.

Use --token to make sure that you only revoke the holder you mean, even if you retry the command or
the lock changes hands in the meantime. `atomix lock status` shows the holder's session and fencing
token, and `atomix holders` shows which client it is.

The holder also loses any permits or read locks that it acquired earlier at the same path.

The next client only takes over once the holder has released what was revoked. If the holder doesn't
release it within --grace, the cluster ends the holder's session, which also releases everything
else that the session holds. The cluster first waits for the session timeout to pass, so that two
holders never overlap. Interrupting this command doesn't cancel the revocation.

Every server logs the revocation with this command's --label. It logs it again, with
`replayed=true`, when it replays its log.

The command prints the holders, and waits until the revocation is complete. It exits with 1 if there
was nothing to revoke, and with 4 if it couldn't wait for the result. If the cluster has ACL rules,
you need the `manage` permission at the path.")]
pub(crate) struct Revoke {
    #[command(flatten)]
    pub(crate) at: At,
    /// Only revoke what this session holds
    #[arg(long, value_name = "NUMBER")]
    pub(crate) session: Option<u64>,
    /// Only revoke from the holder that has this fencing token or epoch
    #[arg(long, visible_alias = "epoch", value_name = "NUMBER")]
    pub(crate) token: Option<u64>,
    /// Revoke from every holder, for a resource that has several, such as a shared lock or a semaphore
    #[arg(long, conflicts_with = "session")]
    pub(crate) all: bool,
    /// How long a holder has to release before its session is ended, up to 24h [default: half of its session
    /// timeout]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) grace: Option<Duration>,
    /// Don't wait for the revocation to complete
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

The client is notified immediately. The session keeps its locks until its timeout has passed,
because a client that can't be reached assumes that it still holds them for that long. Interrupting
this command doesn't keep the session open.

If you only need to free one lock, use `atomix revoke` instead. It is faster when the holder
cooperates, and the holder then keeps its other locks.

A client that uses session recovery opens a new session automatically. To keep it out, remove its
permissions with `atomix permit remove`.

The command prints the client, and waits until the session has ended. It exits with 1 if there is no
such session, and with 4 if it couldn't wait for the result. If the cluster has ACL rules, you need
the `manage` permission at /.")]
pub(crate) struct EndSession {
    /// ID of the session, as shown by `atomix session list`
    #[arg(value_name = "SESSION")]
    pub(crate) session: u64,
    /// Don't wait for the session to end
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}

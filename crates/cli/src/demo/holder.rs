//! A process of the demo that holds a lock or leads an election. It writes to the guarded resource without a
//! check of its own guard. A holder that was paused between the check and the write would do the same.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::fenced_store::Write;
use super::process::{as_child, report};
use crate::args::DemoHolder;
use crate::exit::Result;
use crate::job::Grant;

/// Path of the lock.
pub(super) const LOCK: &str = "/demo/lock";
/// Path of the election.
pub(super) const ELECTION: &str = "/demo/election";
/// Time between two writes.
const PACE: Duration = Duration::from_millis(5);

/// An event of a holder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Event {
    /// The cluster granted the lock or the leadership, with this fencing token.
    Granted(u64),
    /// The write with this number was done.
    Written(u64),
    /// The guarded resource refused the write with this number, because it had seen the greater token
    /// `greatest`.
    Refused { number: u64, greatest: u64 },
    /// The guard's `lost()` has resolved.
    Lost,
}

/// Runs the command. It ends when the demo stops it, or when a write was refused and the guard is lost.
///
/// # Errors
/// If the cluster or the guarded resource is not reached.
pub(crate) async fn run(args: DemoHolder) -> Result {
    as_child(&args.cluster, args.session_timeout, async |atomix| {
        if args.election {
            let leadership = atomix.election(ELECTION).await?.on_election().await?.next().await?;
            write(&leadership, leadership.epoch().into(), args.guarded).await
        } else {
            let guard = atomix.lock(LOCK).await?.lock().await?;
            write(&guard, guard.token().into(), args.guarded).await
        }
    })
    .await
}

/// Writes until a write is refused, and waits until the guard is lost.
async fn write(guard: &impl Grant, token: u64, port: u16) -> Result {
    report(&Event::Granted(token));
    let writing = async {
        for number in 1.. {
            if let Err(greatest) = (Write { token, number }).send(port).await? {
                report(&Event::Refused { number, greatest });
                break;
            }
            report(&Event::Written(number));
            tokio::time::sleep(PACE).await;
        }
        Ok(())
    };
    let lost = async {
        guard.lost().await;
        report(&Event::Lost);
        Ok(())
    };
    tokio::try_join!(writing, lost).map(drop)
}

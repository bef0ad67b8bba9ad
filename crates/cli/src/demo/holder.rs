//! A child process of the demo that holds a lock or leads an election.
//!
//! The process deliberately writes to the fenced store without checking its guard first. This has the same
//! effect as a holder that pauses between the check and the write.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::fenced_store::Write;
use super::process::{as_child, report};
use crate::args::DemoHolder;
use crate::exit::Result;
use crate::job::Grant;

pub(super) const LOCK: &str = "/demo/lock";
pub(super) const ELECTION: &str = "/demo/election";
/// The interval between writes.
const PACE: Duration = Duration::from_millis(5);

/// An event that a holder reports to the demo.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Event {
    /// The cluster granted the lock or the leadership, with this fencing token.
    Granted(u64),
    /// The store accepted the write with this number.
    Written(u64),
    /// The store rejected write `number`, because it had already seen the higher token `greatest`.
    Refused { number: u64, greatest: u64 },
    /// The guard's `lost()` has resolved.
    Lost,
}

/// Runs a holder process until the demo stops it. The process also exits once the store has rejected one of
/// its writes and it has noticed that it lost the lock or leadership.
///
/// # Errors
/// Returns an error if the cluster or the fenced store can't be reached.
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

/// Keeps writing until the store rejects a write. Concurrently, waits for the lock or leadership to be lost.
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

//! The ways in which an execution can leave the normal schedule, and where each one is possible.

use atomix_raft::Role;

use crate::support::{Cluster, Step};

/// A departure from the normal schedule. Links are named by sender and receiver.
///
/// A fault with a duration lasts until the next [`Deviation::Heal`], or else until the script is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deviation {
    /// The next message on the link is lost.
    Lose(u64, u64),
    /// The next message on the link arrives now, and a copy arrives when the faults end.
    Duplicate(u64, u64),
    /// The next message on the link is delayed, along with all messages behind it.
    Delay(u64, u64),
    /// The connection closes in both directions and loses its messages. Both servers notice.
    Close(u64, u64),
    /// The server's write is delayed.
    LateSync(u64),
    /// All clocks jump to the server's next timer, and that server reacts first.
    Timeout(u64),
    /// The server stops handling messages, writes and timers, while its clock keeps running.
    Pause(u64),
    /// The server crashes and stays down until the others have shown that they can work without it.
    Crash(u64),
    /// The server crashes and restarts immediately. Its disk keeps this many parts of the incomplete write.
    Restart(u64, usize),
    /// The server crashes, loses its log after the first entry, and restarts immediately.
    Damage(u64),
    /// The server takes a snapshot and compacts its log.
    Snapshot(u64),
    /// All faults with a duration end early. Crashed servers stay down.
    Heal,
}

/// A kind of deviation that only some situations try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extra {
    None,
    Damage,
    Snapshots,
}

/// Lists the deviations that are possible before `step`. Without a step, the cluster is idle.
///
/// A server is only disturbed right before one of its own steps or when the cluster is idle, because its state
/// doesn't change in between. Losing some of the messages that it has already sent takes further deviations.
pub(super) fn possible(cluster: &Cluster, step: Option<Step>, extra: Extra) -> Vec<Deviation> {
    use Deviation::*;
    let (mut all, servers) = match step {
        Some(Step::Receive { from, to }) => {
            (vec![Lose(from, to), Duplicate(from, to), Delay(from, to), Close(from, to)], vec![to])
        }
        Some(Step::Sync(id)) => {
            let torn = (1..=cluster.server(id).write_parts()).map(|kept| Restart(id, kept));
            (torn.chain([LateSync(id)]).collect(), vec![id])
        }
        Some(Step::Tick(id)) => (Vec::new(), vec![id]),
        None => (Vec::new(), cluster.up()),
    };
    for id in servers {
        all.extend([Crash(id), Restart(id, 0)]);
        all.extend((extra == Extra::Damage).then_some(Damage(id)));
        if !cluster.server(id).paused {
            let raft = cluster.raft(id);
            let can_compact = extra == Extra::Snapshots && raft.applied_index() > raft.snapshot_index();
            all.extend(can_compact.then_some(Snapshot(id)));
            all.extend((step != Some(Step::Tick(id))).then_some(Timeout(id)));
            // To the others, a paused follower looks the same as a delayed link.
            all.extend((raft.role() == Role::Leader).then_some(Pause(id)));
        }
    }
    all
}

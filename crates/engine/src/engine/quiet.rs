//! Lets iterations that only replicate entries skip the engine's housekeeping.
//!
//! A single write takes up to four iterations on the leader, but only the one that applies the entry can create
//! work for the timers, the snapshots or the leader's own proposals. After each round of housekeeping, a steady
//! server is therefore *quiet*. It stays quiet until a deadline passes, a call runs, or anything happens besides
//! logging a command, exchanging entries and writing them. Heartbeats end the quiet too.

use core::time::Duration;

use atomix_protocol::LocalTime;

use super::Engine;

/// Cluster time counts whole milliseconds, so a deadline that is derived from it varies by this much.
const ROUNDING: Duration = Duration::from_millis(1);

impl Engine {
    /// Ends an iteration by deciding how long the next ones may skip housekeeping.
    pub(super) fn plan_housekeeping(&mut self) {
        let never = LocalTime(u64::MAX);
        if let Some(until) = self.node.quiet_until {
            // Simulated servers make this check in every iteration.
            debug_assert!(
                self.housekeeping_deadline().is_none_or(|due| until <= due + ROUNDING),
                "skipped housekeeping delays a deadline from {:?} to {until:?}",
                self.housekeeping_deadline(),
            );
        } else if self.is_steady() {
            self.node.quiet_until = Some(self.housekeeping_deadline().unwrap_or(never));
        }
    }

    /// Returns whether this server only waits for things that end the quiet when they happen.
    fn is_steady(&self) -> bool {
        let node = &self.node;
        let Some(raft) = &node.raft else { return false };
        let has_leader = raft.leader().is_some_and(|id| id != raft.server() || node.is_established());
        has_leader
            && !(node.is_lent() || node.disk.full || node.doubt.is_some())
            && !(raft.is_replaying() || raft.is_handing_over() || raft.lacks_room(node.now))
            && !(self.has_work() || self.members.has_requests())
    }
}

//! Decides when to take a snapshot because the ACL rules or access tokens changed (A1).
//!
//! A restarted server only applies its log once there is a leader. Until then, it checks clients against the
//! ACL in its snapshot.

use core::time::Duration;

use atomix_protocol::LocalTime;

use crate::node::Node;
use crate::node::lending::HasState;

/// Limits the disk writes that frequent changes to the ACL cause. After a snapshot, the next change waits for
/// as long as it would take to write that snapshot at this rate.
const BYTES_PER_MILLISECOND: u64 = 1000;
/// A server that is shutting down doesn't wait longer than this for the pause to end.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct AclChanges {
    pause_until: LocalTime,
    /// Whether there were any rules when the last snapshot started.
    had_rules: bool,
    /// The time at which the next snapshot is due, if the ACL has changed.
    pub(super) due_at: Option<LocalTime>,
}

impl AclChanges {
    /// Checks the ACL for a change, and returns whether a snapshot is due.
    pub(super) fn observe(&mut self, node: &Node, state: HasState) -> bool {
        self.due_at = self.next_snapshot(node, state);
        self.due_at.is_some_and(|at| at <= node.now)
    }

    /// Returns whether a server that is shutting down should wait for a snapshot.
    pub(super) fn is_owed(&self, node: &Node, state: HasState) -> bool {
        self.next_snapshot(node, state).is_some_and(|at| at <= node.now + SHUTDOWN_WAIT)
    }

    pub(super) fn on_begun(&mut self, node: &Node) {
        *self = AclChanges { had_rules: node.rules().is_some(), ..AclChanges::default() };
    }

    pub(super) fn on_published(&mut self, node: &Node, size: u64) {
        self.pause_until = node.now + Duration::from_millis(size / BYTES_PER_MILLISECOND);
    }

    /// Returns when to take a snapshot, if the ACL changed at an entry that no snapshot covers yet.
    fn next_snapshot(&self, node: &Node, state: HasState) -> Option<LocalTime> {
        let (raft, access) = (node.raft.as_ref()?, node.access()?);
        let changed = node.table.get(state).index_of(access.version());
        let is_in_log = raft.snapshot_index() < changed && changed <= raft.applied_index();
        // The first rule doesn't wait, because a server without rules accepts every client.
        let is_first_rule = access.has_rules() && !self.had_rules;
        is_in_log.then_some(if is_first_rule { node.now } else { self.pause_until })
    }
}

//! Digests of this server's copies of a program's own resources. A follower sends them to the leader, which
//! looks for a divergence.

use core::time::Duration;
use std::collections::BTreeMap;

use atomix_protocol::codec::Frame;
use atomix_protocol::digest::{DIGESTS, Digest, DigestKey, DigestReport};
use atomix_protocol::{Index, LinkId, LocalTime, ServerId, Term};

use crate::node::Node;
use crate::output::Notice;

/// Maximum number of hashes kept for one server. The oldest ones go first.
const KEPT: usize = 16_384;
/// Time between two reports of a follower, and between two comparisons of a leader.
pub(crate) const DIGEST_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) type DigestMap = BTreeMap<DigestKey, u32>;

/// A server's digests of its own copies.
#[derive(Debug, Default)]
pub(crate) struct OwnDigests {
    pub(crate) own: DigestMap,
    /// Hashes that the leader has not received.
    unsent: DigestMap,
    /// Term and link with which hashes were last sent.
    sent_to: Option<(Term, LinkId)>,
    /// Index of the snapshot with which this state began.
    pub(crate) since: Index,
    /// Whether this server has reported that it went on where the log has a panic.
    has_missed_panic: bool,
    /// When to send hashes, or to compare them.
    pub(crate) next: Option<LocalTime>,
}

impl OwnDigests {
    /// Starts without hashes, for the state of a snapshot.
    pub(crate) fn new(since: Index) -> Self {
        OwnDigests { since, ..OwnDigests::default() }
    }

    /// Collects the hashes that the state machine has made.
    pub(crate) fn collect(&mut self, node: &mut Node) {
        if node.table.levels().of(DIGESTS) == 0 {
            return;
        }
        let (Some(raft), Some(traced)) = (&node.raft, node.machine.traced()) else { return };
        let (made, more) = traced.take_traces(raft.cluster_time(node.now));
        if traced.is_wrong() && !self.has_missed_panic {
            self.has_missed_panic = true;
            node.notice(Notice::MissedPanic);
        }
        if more || !made.is_empty() {
            self.next.get_or_insert(node.now + DIGEST_INTERVAL);
        }
        self.note(made);
    }

    /// Adds hashes of this server.
    fn note(&mut self, made: Vec<Digest>) {
        for all in [&mut self.own, &mut self.unsent] {
            all.extend(made.iter().copied());
            bound(all);
        }
    }

    /// Returns whether hashes are to be sent or compared now. If so, the latest ones are collected.
    pub(crate) fn take_due(&mut self, node: &mut Node) -> bool {
        if self.next.take_if(|at| *at <= node.now).is_none() {
            return false;
        }
        self.collect(node);
        true
    }

    /// Makes the next report due after a change of role.
    pub(crate) fn tell_again(&mut self, now: LocalTime) {
        if !self.own.is_empty() {
            self.next = Some(now);
        }
    }

    /// Sends the new hashes to the leader.
    pub(crate) fn send_report(&mut self, node: &mut Node) {
        let Some(raft) = &node.raft else { return };
        let term = raft.term();
        let through = raft.applied_index();
        let link = raft.leader().and_then(|leader| link_to(node, leader));
        // The report is repeated until it has left.
        let is_needed = node.table.levels().of(DIGESTS) > 0;
        if link.is_none() && is_needed {
            self.next = Some(node.now + DIGEST_INTERVAL);
        }
        if let Some(link) = link {
            let report = self.report(node.options.program, through, (term, link));
            node.send(link, &Frame::Traces(report));
        }
    }

    /// Returns this follower's report for its leader. A new leader, or a new link, gets all hashes.
    fn report(&mut self, program: u64, through: Index, to: (Term, LinkId)) -> DigestReport {
        if self.sent_to != Some(to) {
            self.sent_to = Some(to);
            self.unsent.clone_from(&self.own);
        }
        let traces = core::mem::take(&mut self.unsent).into_iter().collect();
        DigestReport { program, since: self.since, through, traces, ..DigestReport::default() }
    }
}

/// Returns the link to a server, if it knows the reports. A server of 0.1.0 would close the link.
fn link_to(node: &Node, server: ServerId) -> Option<LinkId> {
    node.peers.outgoing.get(&server).copied().filter(|_| node.levels.knows(server, DIGESTS))
}

/// Drops the oldest hashes above the limit.
pub(crate) fn bound(traces: &mut DigestMap) {
    while traces.len() > KEPT {
        traces.pop_first();
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::ResourceId;
    use atomix_protocol::digest::Part;

    use super::*;

    #[test]
    fn m6_a_new_leader_is_told_everything_again() {
        let mut digests = OwnDigests::default();
        digests.note(vec![(DigestKey { index: Index(5), resource: ResourceId(2), part: Part::State }, 1)]);
        let mut told = |term, link| {
            let to = (Term(term), LinkId(link));
            digests.report(7, Index(5), to).traces.len()
        };
        assert_eq!([told(1, 1), told(1, 1), told(2, 1), told(2, 2), told(2, 2)], [1, 0, 1, 1, 0]);
    }
}

//! Digests of this server's copies of a program's own resources. A follower sends them to the leader, which
//! looks for a divergence.

use core::time::Duration;
use std::collections::BTreeMap;

use atomix_protocol::codec::Frame;
use atomix_protocol::digest::{DIGESTS, Digest, DigestKey, DigestReport};
use atomix_protocol::{Index, LinkId, LocalTime, ServerId, Term};

use crate::leader::comparison;
use crate::node::Node;
use crate::output::Notice;

/// Maximum number of hashes kept for one server. The oldest ones go first.
const KEPT: usize = 16_384;
/// Time between two reports of a follower, and between two comparisons of a leader.
pub(crate) const DIGEST_INTERVAL: Duration = Duration::from_millis(100);
/// How long a follower waits for a state without a further request of the leader to take it.
const WAIT: Duration = Duration::from_secs(2);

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
    /// Whether this state went on where the others have stopped a resource, or has differed from theirs while this
    /// server led.
    pub(crate) wrong: bool,
    /// Until when this server waits for the leader's state.
    waits_until: Option<LocalTime>,
    /// When to send hashes, or to compare them.
    pub(crate) next: Option<LocalTime>,
}

impl OwnDigests {
    /// Starts without hashes, for the state of a snapshot.
    pub(crate) fn new(since: Index) -> Self {
        OwnDigests { since, ..OwnDigests::default() }
    }

    /// Starts again for the state of a received snapshot. The leader may wait for a report of that.
    pub(crate) fn on_state_replaced(&mut self, node: &Node, since: Index) {
        let is_awaited = self.waits_until.is_some() || self.wrong || node.table.levels().of(DIGESTS) > 0;
        *self = OwnDigests { next: is_awaited.then_some(node.now), ..OwnDigests::new(since) };
    }

    /// Collects the hashes that the state machine has made.
    pub(crate) fn collect(&mut self, node: &mut Node) {
        if node.table.levels().of(DIGESTS) == 0 {
            return;
        }
        let (Some(raft), Some(traced)) = (&node.raft, node.machine.traced()) else { return };
        let (made, more) = traced.take_traces(raft.cluster_time(node.now));
        if traced.is_wrong() && !self.wrong {
            self.wrong = true;
            self.next = Some(node.now);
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
        if !self.own.is_empty() || self.wrong {
            self.next = Some(now);
        }
    }

    /// Sends the new hashes to the leader.
    pub(crate) fn send_report(&mut self, node: &mut Node) {
        let Some(raft) = &mut node.raft else { return };
        if self.waits_until.take_if(|until| *until <= node.now).is_some() {
            // The leader no longer asks this server to take its state.
            raft.await_state(false);
        }
        let waits = raft.awaits_state();
        let term = raft.term();
        let through = raft.applied_index();
        let link = raft.leader().and_then(|leader| link_to(node, leader));
        // The report is repeated until it has left, and for as long as this server needs another state.
        let is_needed = node.table.levels().of(DIGESTS) > 0;
        if (link.is_none() && is_needed) || waits || self.wrong {
            self.next = Some(node.now + DIGEST_INTERVAL);
        }
        if let Some(link) = link {
            let report = self.report(node.options.program, through, waits, (term, link));
            node.send(link, &Frame::Traces(report));
        }
    }

    /// Returns this follower's report for its leader. A new leader, or a new link, gets all hashes.
    fn report(&mut self, program: u64, through: Index, waits: bool, to: (Term, LinkId)) -> DigestReport {
        if self.sent_to != Some(to) {
            self.sent_to = Some(to);
            self.unsent.clone_from(&self.own);
        }
        let traces = core::mem::take(&mut self.unsent).into_iter().collect();
        DigestReport { program, since: self.since, through, waits, wrong: self.wrong, traces }
    }

    /// The leader has found that this server's state differs from that of the others. This server takes the
    /// leader's state.
    pub(crate) fn on_replace(&mut self, node: &mut Node, from: ServerId) {
        let Some(raft) = node.raft.as_mut().filter(|raft| raft.leader() == Some(from)) else { return };
        if !raft.awaits_state() {
            raft.await_state(true);
            self.next = Some(node.now);
            node.notice(Notice::Odd);
        }
        self.waits_until = Some(node.now + WAIT);
    }
}

/// Returns the link to a server, if it knows the frames that report and replace a state. A server of 0.1.0 would
/// close the link.
pub(crate) fn link_to(node: &Node, server: ServerId) -> Option<LinkId> {
    let link = node.peers.outgoing.get(&server).filter(|_| node.levels.knows(server, DIGESTS));
    link.copied().or_else(|| comparison::link_to(node, server))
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
            digests.report(7, Index(5), false, to).traces.len()
        };
        assert_eq!([told(1, 1), told(1, 1), told(2, 1), told(2, 2), told(2, 2)], [1, 0, 1, 1, 0]);
    }
}

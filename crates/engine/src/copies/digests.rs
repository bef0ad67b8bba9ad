//! Collects *digests*, the hashes that the state machine computes as it applies entries to custom resources.
//!
//! Followers send their digests to the leader, which compares them to detect divergence (M6).

use core::time::Duration;
use std::collections::BTreeMap;

use atomix_protocol::codec::Frame;
use atomix_protocol::digest::{DIGESTS, Digest, DigestKey, DigestReport};
use atomix_protocol::{Index, LinkId, LocalTime, ServerId, Term};

use crate::node::Node;
use crate::node::lending::HasState;
use crate::output::Notice;

/// The maximum number of digests to keep for one server. The oldest are dropped first.
const KEPT: usize = 16_384;
/// The interval between a follower's reports, and between the leader's comparisons.
pub(crate) const DIGEST_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) type DigestMap = BTreeMap<DigestKey, u32>;

/// This server's digests of its own copies.
#[derive(Debug, Default)]
pub(crate) struct OwnDigests {
    pub(crate) own: DigestMap,
    /// The digests that haven't been sent to the current leader yet.
    unsent: DigestMap,
    /// The term and the connection of the last report.
    sent_to: Option<(Term, LinkId)>,
    /// The index of the snapshot from which this server built its state.
    pub(crate) since: Index,
    /// Whether this server has already warned about a missed panic. That happens if the log says that a
    /// resource panicked, but the resource kept running on this server.
    has_missed_panic: bool,
    /// The time when a follower next sends its digests, or when the leader next compares them.
    pub(crate) next: Option<LocalTime>,
}

impl OwnDigests {
    /// Creates an empty set of digests for a state that was restored from the snapshot at `since`.
    pub(crate) fn new(since: Index) -> Self {
        OwnDigests { since, ..OwnDigests::default() }
    }

    /// Collects the digests that the state machine computed since the last collection.
    pub(crate) fn collect(&mut self, node: &mut Node, state: HasState) {
        if node.table.get(state).levels().of(DIGESTS) == 0 {
            return;
        }
        let (Some(raft), Some(digests)) = (&node.raft, node.machine.get_mut(state).digests()) else { return };
        let (made, more) = digests.take_digests(raft.cluster_time(node.now));
        if digests.is_wrong() && !self.has_missed_panic {
            self.has_missed_panic = true;
            node.notice(Notice::MissedPanic);
        }
        if more || !made.is_empty() {
            self.next.get_or_insert(node.now + DIGEST_INTERVAL);
        }
        self.note(made);
    }

    fn note(&mut self, made: Vec<Digest>) {
        for all in [&mut self.own, &mut self.unsent] {
            all.extend(made.iter().copied());
            bound(all);
        }
    }

    /// Returns whether it is time to send or compare digests. If so, also collects the latest ones.
    pub(crate) fn take_due(&mut self, node: &mut Node, state: HasState) -> bool {
        if self.next.take_if(|at| *at <= node.now).is_none() {
            return false;
        }
        self.collect(node, state);
        true
    }

    /// Makes a report or comparison due immediately after a role change, if there are any digests.
    pub(crate) fn tell_again(&mut self, now: LocalTime) {
        if !self.own.is_empty() {
            self.next = Some(now);
        }
    }

    /// Sends the unsent digests to the leader.
    pub(crate) fn send_report(&mut self, node: &mut Node, state: HasState) {
        let Some(raft) = &node.raft else { return };
        let term = raft.term();
        let through = raft.applied_index();
        let link = raft.leader().and_then(|leader| link_to(node, leader));
        // If there is no usable connection to the leader, try again later.
        let is_needed = node.table.get(state).levels().of(DIGESTS) > 0;
        if link.is_none() && is_needed {
            self.next = Some(node.now + DIGEST_INTERVAL);
        }
        if let Some(link) = link {
            let report = self.report(node.options.program, through, (term, link));
            node.send(link, &Frame::Digests(report));
        }
    }

    /// Builds this follower's next report. If the term or the connection changed, the report contains all
    /// digests.
    fn report(&mut self, program: u64, through: Index, to: (Term, LinkId)) -> DigestReport {
        if self.sent_to != Some(to) {
            self.sent_to = Some(to);
            self.unsent.clone_from(&self.own);
        }
        let digests = core::mem::take(&mut self.unsent).into_iter().collect();
        DigestReport { program, since: self.since, through, digests, ..DigestReport::default() }
    }
}

/// Returns the connection to a server, if that server compares digests too.
fn link_to(node: &Node, server: ServerId) -> Option<LinkId> {
    node.peers.outgoing.get(&server).copied().filter(|_| node.levels.knows(server, DIGESTS))
}

/// Drops the oldest digests until at most `KEPT` remain.
pub(crate) fn bound(digests: &mut DigestMap) {
    while digests.len() > KEPT {
        digests.pop_first();
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::digest::Part;
    use atomix_protocol::{EntryNumber, ResourceId};

    use super::*;

    #[test]
    fn m6_a_new_leader_is_told_everything_again() {
        let mut digests = OwnDigests::default();
        digests
            .note(vec![(DigestKey { index: EntryNumber(5), resource: ResourceId(2), part: Part::State }, 1)]);
        let mut told = |term, link| {
            let to = (Term(term), LinkId(link));
            digests.report(7, Index(5), to).digests.len()
        };
        assert_eq!([told(1, 1), told(1, 1), told(2, 1), told(2, 2), told(2, 2)], [1, 0, 1, 1, 0]);
    }
}

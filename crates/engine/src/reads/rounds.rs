//! Confirms linearizable reads in batches called *rounds* (Q3, Q6).
//!
//! The leader asks Raft to confirm its leadership. A follower asks the leader for a read index, and answers
//! from its own state once it has applied that index. Either way, a round covers only the reads that arrived
//! before it started.

use core::mem;

use atomix_protocol::read_index::{ReadIndexReply, ReadIndexRequest};
use atomix_protocol::server_message::ServerMessage;
use atomix_protocol::{Index, LinkId};

use super::Reads;
use super::waiting::Round;
use crate::leader::Leader;
use crate::node::Node;

/// The maximum number of read index requests that a follower has outstanding. Additional reads are batched
/// into the next request, so the leader's work doesn't grow with the follower's load.
const MAX_REQUESTS: usize = 2;

/// Returns the connection on which to ask the leader for a read index.
///
/// Returns `None` if there is no connection to a leader. Also returns `None` while a snapshot is being
/// installed or a call is hung, because this server wouldn't reach the index in time.
pub(super) fn link_to_leader(node: &Node) -> Option<LinkId> {
    let raft = node.raft.as_ref().filter(|raft| !raft.is_installing())?;
    let id = *node.peers.outgoing.get(&raft.leader()?)?;
    (!node.call_watch.hangs()).then_some(id)
}

impl Reads {
    /// Starts rounds for the reads and read index requests that are waiting for one.
    pub(crate) fn begin_rounds(&mut self, node: &mut Node, leader: Option<&mut Leader>) {
        let Some(leader) = leader else {
            for (id, request) in self.index_requests.drain(..) {
                reply(node, id, request.number, None);
            }
            return self.ask_leader(node);
        };
        if !self.waiting.open.is_empty() {
            let round = Round { reads: mem::take(&mut self.waiting.open), ..Round::default() };
            let needs_heartbeat = mem::take(&mut self.has_missed_lease);
            self.ask_consensus(node, round, needs_heartbeat);
        }
        // A follower can't log a time entry itself, so delay its request until the read index includes a
        // recent time entry (Q5).
        if !self.index_requests.is_empty() && !leader.delays_reads(node) {
            // Force a heartbeat if a follower's commit index is behind. Otherwise, it might not learn that
            // the read index is committed until the next entry is sent.
            let commit = node.raft.as_ref().map_or(Index::ZERO, |raft| raft.commit_index());
            let needs_heartbeat = self.index_requests.iter().any(|(_, request)| request.commit < commit);
            let followers = self.index_requests.drain(..).map(|(id, request)| (id, request.number)).collect();
            self.ask_consensus(node, Round { followers, ..Round::default() }, needs_heartbeat);
        }
    }

    fn ask_consensus(&mut self, node: &mut Node, round: Round, needs_heartbeat: bool) {
        let number = self.waiting.next_number();
        let now = node.now;
        let ask = if needs_heartbeat { atomix_raft::Raft::read_by_round } else { atomix_raft::Raft::read };
        if node.raft.as_mut().is_some_and(|raft| ask(raft, now, number).is_ok()) {
            self.waiting.rounds.insert(number, round);
        } else {
            self.fail_round(node, round);
        }
    }

    fn ask_leader(&mut self, node: &mut Node) {
        if self.waiting.open.is_empty() || self.waiting.rounds.len() >= MAX_REQUESTS {
            return;
        }
        let round = Round {
            reads: mem::take(&mut self.waiting.open),
            asked_on: link_to_leader(node),
            followers: Vec::new(),
        };
        let Some((id, raft)) = round.asked_on.zip(node.raft.as_ref()) else {
            return self.fail_round(node, round);
        };
        let request = ReadIndexRequest { number: self.waiting.next_number(), commit: raft.commit_index() };
        node.send_message(id, ServerMessage::ReadIndexRequest(request));
        self.waiting.rounds.insert(request.number, round);
    }

    /// Advances the reads of the rounds that Raft confirmed at `index`. If `lease` is set, the rounds were
    /// confirmed by the leader's lease rather than by heartbeats (Q3).
    pub(crate) fn on_confirmed(&mut self, node: &mut Node, rounds: &[u64], index: Index, lease: bool) {
        for number in rounds {
            let Some(Round { reads, followers, .. }) = self.waiting.rounds.remove(number) else { continue };
            node.stats.reads_confirmed += (reads.len() + followers.len()) as u64;
            // The lease or the quorum confirmed the index after these requests arrived, so the response stays
            // valid even if it is delayed.
            for (id, number) in followers {
                reply(node, id, number, Some(index));
            }
            for mut read in reads {
                read.lease = lease;
                self.await_index(node, read, index);
            }
        }
    }

    /// Fails the rounds that Raft couldn't confirm because this server is no longer the leader.
    pub(crate) fn on_failed(&mut self, node: &mut Node, rounds: &[u64]) {
        for number in rounds {
            if let Some(round) = self.waiting.rounds.remove(number) {
                self.fail_round(node, round);
            }
        }
    }

    pub(crate) fn on_index_request(&mut self, id: LinkId, request: ReadIndexRequest) {
        self.index_requests.push((id, request));
    }

    /// Handles the leader's response to a read index request.
    ///
    /// The response is accepted only on the connection that carried the request, because request numbers are
    /// reused after this server restarts.
    pub(crate) fn on_index_reply(&mut self, node: &mut Node, id: LinkId, reply: ReadIndexReply) {
        let asked = self
            .waiting
            .rounds
            .extract_if(reply.number..=reply.number, |_, round| round.asked_on == Some(id));
        let Some((_, round)) = asked.last() else { return };
        let Some(index) = reply.index else { return self.fail_round(node, round) };
        node.stats.follower_reads += round.reads.len() as u64;
        for read in round.reads {
            self.await_index(node, read, index);
        }
    }

    /// Redirects the reads whose read index request was sent on `link`, or on any connection if `link` is
    /// `None`.
    pub(crate) fn abandon_index_requests(&mut self, node: &mut Node, link: Option<LinkId>) {
        let is_lost = |round: &Round| round.asked_on.is_some_and(|id| link.is_none_or(|link| link == id));
        for (_, round) in Vec::from_iter(self.waiting.rounds.extract_if(.., |_, round| is_lost(round))) {
            self.fail_round(node, round);
        }
    }

    fn fail_round(&mut self, node: &mut Node, round: Round) {
        for (id, number) in round.followers {
            reply(node, id, number, None);
        }
        for read in round.reads {
            self.redirect(node, read);
        }
    }
}

fn reply(node: &mut Node, id: LinkId, number: u64, index: Option<Index>) {
    if node.links.link(id).is_some() {
        node.send_message(id, ServerMessage::ReadIndexReply(ReadIndexReply { number, index }));
    }
}

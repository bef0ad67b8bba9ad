//! The `RequestVote` RPC: starting an election, granting votes and counting them (§3.4, §3.6.1).

use alloc::boxed::Box;

use atomix_protocol::peer::{PeerMessage, RequestVote, RequestVoteReply};
use atomix_protocol::{EntryId, HardState, LocalTime, Round, ServerId};

use crate::leader::Leader;
use crate::server::{LeaderView, Server};
use crate::state::{Ballot, State};
use crate::{Raft, quorum};

impl Server {
    /// Requests a vote from `to`, if it is a voter that hasn't granted one yet.
    pub(crate) fn send_request_vote(&mut self, ballot: &Ballot, to: ServerId) {
        if to != self.id && !ballot.granted.contains(&to) && quorum::votes(self.log.configuration(), to) {
            let term = self.hard_state.term;
            let last = self.log.last();
            let transfer = ballot.transfer.map(|(_, round)| round);
            self.send(to, PeerMessage::RequestVote(RequestVote { term, last, transfer }));
        }
    }

    /// Whether a log that ends at `last` is at least as up to date as this server's (§3.6.1). The last
    /// entries are compared by term, and then by index.
    pub(crate) fn is_up_to_date(&self, last: EntryId) -> bool {
        let own = self.log.last();
        last >= own
    }
}

impl Raft {
    /// Starts an election in the next term. The requests aren't sent, and this server's own vote isn't
    /// counted, until the term and vote are durable.
    pub(crate) fn start_election(&mut self, now: LocalTime, transfer: Option<(ServerId, Round)>) {
        let server = &mut self.server;
        let term = server.hard_state.term.next();
        if term == server.hard_state.term {
            return; // The term is at its maximum, so no more elections are possible.
        }
        server.counters.elections += 1;
        server.hard_state = HardState { term, voted_for: Some(server.id) };
        server.leader_view = LeaderView { by_transfer: transfer.is_some(), ..LeaderView::default() };
        server.snapshots.abandon();
        server.timers.stop_fast();
        server.restart_election(now);
        let ballot = Ballot { transfer, ..Ballot::default() };
        for to in quorum::log_holders(server.log.configuration()) {
            server.send_request_vote(&ballot, to);
        }
        self.state = State::Candidate(ballot);
    }

    pub(crate) fn on_request_vote(&mut self, now: LocalTime, from: ServerId, message: &RequestVote) {
        // If the previous term's leader triggered this election with a `TimeoutNow`, it also released the
        // voters from the promises not to vote that they made up to the given round.
        let lifted = message.transfer.map(|round| (message.term.previous(), round));
        let bound = self.is_bound(now, lifted);
        let sticky = bound || (lifted.is_none() && self.is_sticky(now, from));
        if sticky && message.term > self.server.hard_state.term {
            // While a leader is alive, this server doesn't even adopt the newer term (§4.2.3).
            self.server.stats.prevote_refused_sticky += 1;
            self.server.stats.promise_kept += u64::from(bound);
        } else {
            self.adopt_term(now, message.term);
        }
        let server = &mut self.server;
        let same_term = message.term == server.hard_state.term;
        server.leader_view.by_transfer |= same_term && message.transfer.is_some();
        let vote_is_free = server.hard_state.voted_for.is_none_or(|candidate| candidate == from);
        let log_is_current = server.is_up_to_date(message.last);
        let deserves_vote = same_term && vote_is_free && log_is_current && !bound;
        // The candidate may be missing entries that this server lost to corruption, so comparing the logs
        // proves nothing during a repair.
        let granted = deserves_vote && !server.is_repairing();
        server.stats.vote_abstained += u64::from(deserves_vote && !granted);
        if granted {
            server.hard_state.voted_for = Some(from);
            server.timers.stop_fast();
            server.restart_election(now);
        }
        let reply = RequestVoteReply { term: server.hard_state.term, asked: message.term, granted };
        // `send` holds the reply back until the vote is durable.
        server.send(from, PeerMessage::RequestVoteReply(reply));
    }

    pub(crate) fn on_request_vote_reply(&mut self, now: LocalTime, from: ServerId, reply: &RequestVoteReply) {
        self.adopt_term(now, reply.term);
        if reply.granted && reply.asked == self.server.hard_state.term {
            self.count_vote(now, from);
        }
    }

    /// Counts a candidate's vote for itself once the term and vote are durable (R2).
    pub(crate) fn count_own_vote(&mut self, now: LocalTime) {
        if self.server.is_vote_durable() {
            self.count_vote(now, self.server.id);
        }
    }

    /// Counts a vote, and becomes the leader if a quorum has voted for this server (§3.4).
    ///
    /// A vote remains valid for its whole term, even if the candidate has started another pre-vote since
    /// (D7).
    fn count_vote(&mut self, now: LocalTime, from: ServerId) {
        let ballot = match &mut self.state {
            State::Candidate(ballot) => Some(ballot),
            State::PreCandidate(pre_votes) => pre_votes.election.as_deref_mut(),
            State::Follower | State::Leader(_) => None,
        };
        if let Some(ballot) = ballot {
            ballot.granted.insert(from);
            if quorum::holds(self.server.log.configuration(), |id| ballot.granted.contains(&id)) {
                let predecessor = ballot.transfer.map(|(leader, _)| leader);
                self.state = State::Leader(Box::new(Leader::new(&mut self.server, now, predecessor)));
            }
        }
    }
}

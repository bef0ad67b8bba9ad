//! PreVote: whether an election could be won (§9.6).
//!
//! It changes neither term nor vote of the receiver, so a server that was cut off does not disturb the
//! cluster when it returns.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;

use atomix_protocol::peer::{PeerMessage, PreVote, PreVoteReply};
use atomix_protocol::{LocalTime, ServerId};

use crate::server::Server;
use crate::state::{Ballot, State};
use crate::{Raft, quorum};

impl Server {
    pub(crate) fn send_pre_vote(&mut self, to: ServerId) {
        if to != self.id && quorum::votes(self.log.configuration(), to) {
            let message = PreVote { term: self.hard_state.term.next(), last: self.log.last() };
            self.send(to, PeerMessage::PreVote(message));
        }
    }
}

impl Raft {
    /// Requests pre-votes from all voters (D7).
    pub(crate) fn start_pre_vote(&mut self, now: LocalTime) {
        self.server.leader_view.lost = true;
        self.server.abandon_snapshot();
        let (refused, election) = match core::mem::replace(&mut self.state, State::Follower) {
            State::PreCandidate(before) => (before.refused, before.election),
            State::Candidate(election) => (BTreeSet::new(), Some(Box::new(election))),
            State::Follower | State::Leader(_) => (BTreeSet::new(), None),
        };
        let granted = [self.server.id].into();
        self.state = State::PreCandidate(Ballot { granted, refused, transfer: None, election });
        for to in quorum::log_holders(self.server.log.configuration()) {
            self.server.send_pre_vote(to);
        }
        // The own pre-vote may be a quorum.
        self.count_pre_votes(now);
    }

    pub(crate) fn on_pre_vote(&mut self, now: LocalTime, from: ServerId, message: &PreVote) {
        let bound = self.is_bound(now, None);
        if message.term > self.server.hard_state.term {
            self.server.note_pre_vote(from);
        }
        let sticky = bound || self.is_sticky(now, from) || self.server.awaits_election(now);
        let server = &mut self.server;
        let eligible = message.term > server.hard_state.term && server.is_up_to_date(message.last);
        if eligible && sticky {
            server.stats.prevote_refused_sticky += 1;
            server.stats.promise_kept += u64::from(bound);
        }
        let deserves_vote = eligible && !sticky;
        let granted = deserves_vote && !server.is_repairing();
        server.stats.vote_abstained += u64::from(deserves_vote && !granted);
        if granted {
            // An own pre-vote right now could split the votes.
            server.timers.postpone_fast(now, &mut server.rng);
        }
        let current = server.hard_state.term;
        let reply = PreVoteReply { asked: message.term, granted, current, sticky: eligible && sticky };
        server.send(from, PeerMessage::PreVoteReply(reply));
    }

    pub(crate) fn on_pre_vote_reply(&mut self, now: LocalTime, from: ServerId, reply: &PreVoteReply) {
        let asked = self.server.hard_state.term.next();
        let ballot = match &mut self.state {
            State::PreCandidate(ballot) if reply.asked == asked => Some(ballot),
            _ => None,
        };
        if !reply.granted {
            if !reply.sticky
                && let Some(ballot) = ballot
            {
                ballot.refused.insert(from);
            }
            // A refusal also conveys a later term. Otherwise a server that is behind in term could never win.
            return self.adopt_term(now, reply.current);
        }
        if let Some(ballot) = ballot {
            ballot.refused.remove(&from);
            ballot.granted.insert(from);
            self.count_pre_votes(now);
        }
    }

    fn count_pre_votes(&mut self, now: LocalTime) {
        if let State::PreCandidate(ballot) = &self.state
            && quorum::holds(self.server.log.configuration(), |id| ballot.granted.contains(&id))
        {
            self.start_election(now, None);
        }
    }
}

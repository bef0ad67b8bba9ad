//! The `PreVote` RPC, with which a server checks that it could win an election before it starts one (§9.6).
//!
//! A pre-vote changes neither the receiver's term nor its vote, so a server that returns from a partition
//! doesn't disrupt the cluster.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;

use atomix_protocol::peer::{PeerMessage, PreVote, PreVoteReply};
use atomix_protocol::{EntryId, LocalTime, MemberKind, ServerId};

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

    /// Whether this server is a learner that may keep a candidate from ever winning (R7). `last` is the end of
    /// the candidate's log.
    ///
    /// Candidates only ask voters, so this candidate either has a promotion that the learner lacks, or has
    /// missed the learner's demotion. It can only have a promotion if its log extends past the learner's
    /// configuration. A needless campaign is harmless apart from the extra election.
    fn blocks_as_learner(&self, last: EntryId) -> bool {
        let configuration = self.log.configuration();
        let is_learner = configuration.member(self.id).is_some_and(|own| own.kind == MemberKind::Learner);
        is_learner && !self.counts_as_voter() && !self.is_up_to_date(last) && last.index > configuration.index
    }
}

impl Raft {
    /// Becomes a pre-candidate and requests pre-votes from all voters. The votes from an election that timed
    /// out are kept, because late votes can still win it (D7).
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
        // This server may be a quorum by itself.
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
            // Starting a competing pre-vote right now could split the vote.
            server.timers.postpone_fast(now, &mut server.rng);
        }
        let current = server.hard_state.term;
        let reply = PreVoteReply { asked: message.term, granted, current, sticky: eligible && sticky };
        server.send(from, PeerMessage::PreVoteReply(reply));
        // The candidate may need this learner's vote, while the other voters need the candidate's. Only the
        // learner can win then. It transfers leadership to a voter as soon as its no-op is committed.
        if !sticky && server.blocks_as_learner(message.last) && server.is_healthy(now) {
            self.start_pre_vote(now);
        }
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
            // Adopt a newer term from a rejection. Otherwise, a server whose term is behind could never win.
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

//! The state of each role, and the transitions between the roles (§3.3, §3.4).

use alloc::boxed::Box;
use alloc::collections::BTreeSet;

use atomix_protocol::{ClusterTime, HardState, LocalTime, Round, ServerId, Term};

use crate::Raft;
use crate::leader::Leader;
use crate::lease::RoundId;
use crate::server::LeaderView;

/// Role of a server, with the state that exists only in that role.
#[derive(Debug)]
pub(crate) enum State {
    Follower,
    PreCandidate(Ballot),
    Candidate(Ballot),
    Leader(Box<Leader>),
}

/// Votes or pre-votes that a candidate has received.
#[derive(Debug, Default)]
pub(crate) struct Ballot {
    pub(crate) granted: BTreeSet<ServerId>,
    /// Voters that refused a pre-vote although they know no leader. Kept across consecutive attempts.
    pub(crate) refused: BTreeSet<ServerId>,
    /// Set when a TimeoutNow caused the election (§3.10): its sender, and the round that it named.
    pub(crate) transfer: Option<(ServerId, Round)>,
    /// Votes of a pre-candidate's own election in the current term, which has timed out. Voters with slow
    /// disks may still make it the winner.
    pub(crate) election: Option<Box<Ballot>>,
}

impl Raft {
    /// Adopts a later term, whose leader is not known yet (§3.3).
    pub(crate) fn adopt_term(&mut self, now: LocalTime, term: Term) {
        if term > self.server.hard_state.term {
            self.follow(now);
            self.server.hard_state = HardState { term, voted_for: None };
            self.server.leader_view = LeaderView::default();
            self.server.abandon_snapshot();
        }
    }

    /// Becomes a follower in the current term.
    pub(crate) fn follow(&mut self, now: LocalTime) {
        if let State::Leader(leader) = core::mem::replace(&mut self.state, State::Follower) {
            leader.step_down(&mut self.server, now);
        }
    }

    /// Records a message of the leader of `term`, which is at least the current term.
    ///
    /// Returns false if the sender cannot lead that term. The caller then ignores the message.
    pub(crate) fn hear_leader(
        &mut self,
        now: LocalTime,
        from: ServerId,
        term: Term,
        time: ClusterTime,
        round: Round,
    ) -> bool {
        self.adopt_term(now, term);
        // A term has at most one leader.
        let other = self.server.leader_view.leader.is_some_and(|leader| leader != from);
        if other || self.as_leader().is_some() {
            self.server.stats.hostile_refused += 1;
            return false;
        }
        self.follow(now);
        let leader_view = &mut self.server.leader_view;
        leader_view.leader = Some(from);
        leader_view.lost = false;
        leader_view.heard = Some(now);
        leader_view.lifted = false;
        leader_view.round = leader_view.round.max(round);
        self.server.clock.hear(&self.server.log, term, time);
        self.server.timers.stop_fast();
        if self.server.room {
            self.server.timers.await_leader(now, &self.server.config, &mut self.server.rng);
        } else {
            self.server.restart_election(now);
        }
        true
    }

    /// Whether this server must not vote, because a promise or its own lease binds it. `lifted` is the round
    /// that a TimeoutNow named: the leader gave up the promises through that round.
    pub(crate) fn is_bound(&self, now: LocalTime, lifted: Option<RoundId>) -> bool {
        // A TimeoutNow ends the lease of its sender, so what is left of a lease belongs to later rounds.
        let leases = self.as_leader().is_some_and(|leader| leader.lease.holds(now));
        leases || self.server.promise.binds(now, lifted)
    }

    /// Whether this server believes that a leader other than `candidate` is alive, and so refuses its vote
    /// (§4.2.3) (R4).
    ///
    /// A closed link to the leader ends that belief. So does a vote request of the leader itself, which has
    /// stepped down.
    pub(crate) fn is_sticky(&self, now: LocalTime, candidate: ServerId) -> bool {
        let shortest = self.server.config.election_timeout.0;
        if let Some(leader) = self.as_leader() {
            return leader.quorum_contact(&self.server, now).is_some_and(|at| now.since(at) < shortest);
        }
        let leader_view = &self.server.leader_view;
        leader_view.leader != Some(candidate)
            && !leader_view.lifted
            && leader_view.heard.is_some_and(|heard| now.since(heard) < shortest)
    }

    /// Replaces the election timeout: this server campaigns at that time, unless it hears a leader first.
    ///
    /// For a caller that has a reason to delay or to hasten the election.
    pub fn campaign_at(&mut self, at: LocalTime) {
        self.server.timers.election = at;
    }

    /// Starts a pre-vote after an election timeout without a leader.
    pub(crate) fn on_election_timeout(&mut self, now: LocalTime) {
        self.server.restart_election(now);
        self.server.leader_view.lost = true;
        if self.server.may_campaign(now) {
            self.start_pre_vote(now);
        }
    }

    /// Schedules an early pre-vote if the closed link led to the leader, which may be dead (R4).
    ///
    /// The promise to that leader still binds this server, so the pre-vote waits for its end.
    pub(crate) fn on_link_closed(&mut self, now: LocalTime, from: ServerId) {
        let follows = self.server.leader_view.leader == Some(from) && matches!(self.state, State::Follower);
        if follows && self.server.is_eligible(now) {
            self.server.leader_view.lifted = true;
            // A server with a full disk lets others campaign first.
            if self.server.room {
                // All followers see the link close at once. One of them goes first, so that the votes don't
                // split.
                let first = self.server.log.configuration().voters().find(|voter| *voter != from);
                let is_first = first == Some(self.server.id);
                let earliest = now.max(self.server.promise.until());
                self.server.timers.start_fast(earliest, is_first, &mut self.server.rng);
            }
        }
    }
}

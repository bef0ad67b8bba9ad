//! The state of each role, and the transitions between the roles (§3.3, §3.4).

use alloc::boxed::Box;
use alloc::collections::BTreeSet;

use atomix_protocol::{ClusterTime, HardState, LocalTime, Round, ServerId, Term};

use crate::Raft;
use crate::leader::Leader;
use crate::lease::RoundId;
use crate::server::LeaderView;

/// A server's role, with the state that exists only in that role.
#[derive(Debug)]
pub(crate) enum State {
    Follower,
    PreCandidate(Ballot),
    Candidate(Ballot),
    Leader(Box<Leader>),
}

/// The votes or pre-votes that a candidate has received.
#[derive(Debug, Default)]
pub(crate) struct Ballot {
    pub(crate) granted: BTreeSet<ServerId>,
    /// The voters that rejected a pre-vote, for example because their logs are more up to date. This excludes
    /// voters that rejected it because of leader stickiness. The set is kept across consecutive pre-votes,
    /// for `Raft::refused_by`.
    pub(crate) refused: BTreeSet<ServerId>,
    /// If a `TimeoutNow` triggered this election, the sender and round of that message (§3.10).
    pub(crate) transfer: Option<(ServerId, Round)>,
    /// The votes from this term's election, if that election timed out and this server is a pre-candidate
    /// again. Late votes from servers with slow disks can still win that election.
    pub(crate) election: Option<Box<Ballot>>,
}

impl Raft {
    /// If `term` is newer than the current term, adopts it and becomes a follower with no known leader
    /// (§3.3).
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

    /// Accepts `from` as the leader of `term` and resets the election timer. `term` must not be older than
    /// the current term.
    ///
    /// Returns `false` if the term already has a different leader, in which case the caller must ignore the
    /// message.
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

    /// Whether a promise or this server's own lease forbids it to vote.
    ///
    /// `lifted` is the round from a `TimeoutNow`. Its sender canceled all promises up to that round.
    pub(crate) fn is_bound(&self, now: LocalTime, lifted: Option<RoundId>) -> bool {
        // A leader gives up its lease when it sends `TimeoutNow`. Any lease that it holds now comes from
        // later rounds, so `lifted` doesn't affect it.
        let leases = self.as_leader().is_some_and(|leader| leader.lease.holds(now));
        leases || self.server.promise.binds(now, lifted)
    }

    /// Whether leader stickiness applies: this server believes that a leader other than `candidate` is alive,
    /// and therefore won't vote (§4.2.3) (R4).
    ///
    /// Stickiness stops when the connection to the leader closes. It also doesn't apply if the candidate is
    /// the leader itself, which must have stepped down.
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

    /// Overrides the election timer, so that this server campaigns at `at` unless it hears from a leader
    /// first.
    ///
    /// Use this to delay an election or to start one early.
    pub fn campaign_at(&mut self, at: LocalTime) {
        self.server.timers.election = at;
    }

    /// Marks the leader as lost, and starts a pre-vote if this server may campaign.
    pub(crate) fn on_election_timeout(&mut self, now: LocalTime) {
        self.server.restart_election(now);
        self.server.leader_view.lost = true;
        if self.server.may_campaign(now) {
            self.start_pre_vote(now);
        }
    }

    /// Schedules an early pre-vote if the connection to the leader closed, because the leader may have
    /// crashed (R4).
    ///
    /// Promises remain binding, so the pre-vote is delayed until they expire.
    pub(crate) fn on_link_closed(&mut self, now: LocalTime, from: ServerId) {
        let follows = self.server.leader_view.leader == Some(from) && matches!(self.state, State::Follower);
        if follows && self.server.is_eligible(now) {
            self.server.leader_view.lifted = true;
            // A server with a full disk lets others campaign first.
            if self.server.room {
                // All followers see the connection close at about the same time. To avoid a split vote, the
                // remaining voter with the lowest ID goes first.
                let first = self.server.log.configuration().voters().find(|voter| *voter != from);
                let is_first = first == Some(self.server.id);
                let earliest = now.max(self.server.promise.until());
                self.server.timers.start_fast(earliest, is_first, &mut self.server.rng);
            }
        }
    }
}

//! The requests that a caller can make to a leader: proposals, reads, membership changes and leadership
//! transfers. A server in any other role rejects them.

use atomix_protocol::change::{Change, ChangeRefused, Plan, TransferRefused};
use atomix_protocol::election::Resignation;
use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{Address, Configuration, EntryId, EntryKind, LocalTime, Round, ServerId, Term};
use bytes::Bytes;

use crate::leader::Leader;
use crate::membership::{joint, relocated, target};
use crate::state::State;
use crate::{Raft, Refused, quorum};

impl Raft {
    /// Appends an entry to the leader's log. The next [`Raft::drain`] sends it to the followers.
    ///
    /// If the entry results from the leader's own decision, such as expiring a session, set `decided_in` to
    /// the term in which the decision was made. The entry is rejected in any other term.
    ///
    /// # Errors
    /// Fails without appending anything if this server isn't the leader, `decided_in` isn't the current term,
    /// a leadership transfer is in progress, or the log has reached its memory limit.
    // Implements R5, R8 of protocol/consensus.md.
    pub fn propose(
        &mut self,
        now: LocalTime,
        kind: EntryKind,
        payload: Bytes,
        decided_in: Option<Term>,
    ) -> Result<EntryId, Refused> {
        self.require_leader()?;
        if decided_in.is_some_and(|term| term != self.server.hard_state.term) {
            return Err(Refused::StaleTerm);
        }
        if self.is_handing_over() {
            return Err(Refused::HandingOver);
        }
        // Entries that the leader creates itself have a higher memory limit than client commands, so that
        // commands can't block them.
        let own = decided_in.is_some() || kind != EntryKind::Session;
        let server = &mut self.server;
        let bound = if own { server.own_entries_bound() } else { server.config.log_memory_bytes };
        if server.log.pinned_bytes() >= bound {
            server.stats.busy += 1;
            return Err(Refused::Busy);
        }
        Ok(server.append_own(now, kind, payload))
    }

    /// Requests a linearizable read. The ID `read` later appears in either
    /// [`Output::ReadsReady`](crate::Output::ReadsReady) or
    /// [`Output::ReadsFailed`](crate::Output::ReadsFailed).
    ///
    /// # Errors
    /// Fails if this server isn't the leader.
    // Implements Q3 of protocol/reads.md.
    pub fn read(&mut self, _now: LocalTime, read: u64) -> Result<(), Refused> {
        self.require_leader()?.reads.waiting.push(read);
        Ok(())
    }

    /// Requests a linearizable read that must be confirmed by a round of heartbeats. Use this to retry a read
    /// whose lease expired before it was served.
    ///
    /// # Errors
    /// Fails if this server isn't the leader.
    pub fn read_by_round(&mut self, _now: LocalTime, read: u64) -> Result<(), Refused> {
        self.require_leader()?.reads.need_round.push(read);
        Ok(())
    }

    fn require_leader(&mut self) -> Result<&mut Leader, Refused> {
        let leader = self.leader();
        let State::Leader(state) = &mut self.state else { return Err(Refused::NotLeader { leader }) };
        Ok(state)
    }

    /// Asks all followers to respond, and returns the round to pass to [`Raft::plan_since`]. A response to
    /// this round proves that the follower was running after this call.
    ///
    /// # Errors
    /// Fails if this server isn't the leader.
    pub fn begin_round(&mut self, now: LocalTime) -> Result<Round, Refused> {
        Ok(self.require_leader()?.unsent_round(now))
    }

    /// Previews a membership change, including whether it would be rejected right now.
    #[must_use]
    pub fn plan(&self, now: LocalTime, change: &Change) -> Plan {
        self.plan_since(now, change, Round::ZERO)
    }

    /// Like [`Raft::plan`], but counts only the servers that responded to `round` or a later one. Get `round`
    /// from [`Raft::begin_round`].
    #[must_use]
    // Implements R7 of protocol/consensus.md.
    pub fn plan_since(&self, now: LocalTime, change: &Change, round: Round) -> Plan {
        let current = self.server.log.configuration();
        let target = target(current, change);
        let refused = match self.as_leader() {
            Some(leader) => leader.check_change(&self.server, now, change, target.as_ref(), round).err(),
            None => Some(ChangeRefused::NotLeader { leader: self.leader_address() }),
        };
        let configuration = target.unwrap_or_else(|_| current.clone());
        let leader = self.as_leader();
        let works = |id| {
            leader.is_some_and(|leader| {
                leader.has_answered(&self.server, id, round) && leader.is_working(&self.server, now, id)
            })
        };
        let tolerance = |configuration: &Configuration| quorum::tolerance(configuration, works);
        let during = joint(current, &configuration).map(|joint| tolerance(&joint));
        let before = tolerance(current);
        let after = tolerance(&configuration);
        Plan { configuration, before, during, after, refused }
    }

    /// Starts a membership change, and returns the ID of its first log entry.
    ///
    /// A server that has just stopped still appears responsive for an election timeout. Before you change the
    /// voters, you should therefore call [`Raft::begin_round`], and wait until [`Raft::plan_since`] no longer
    /// reports a rejection.
    ///
    /// The change is complete when [`Output::ConfigurationCommitted`](crate::Output::ConfigurationCommitted)
    /// reports a non-joint configuration at or after the returned index.
    ///
    /// # Errors
    /// Fails without changing anything if the change is invalid or can't start right now.
    // Implements R7 of protocol/consensus.md.
    pub fn change(&mut self, now: LocalTime, change: &Change) -> Result<EntryId, ChangeRefused> {
        let target = target(self.server.log.configuration(), change);
        self.begin_change(now, change, target)
    }

    /// Starts changing a member's addresses. Completion is reported as for [`Raft::change`].
    ///
    /// # Errors
    /// Fails without changing anything if `server` isn't a member or the change can't start right now.
    pub fn relocate(
        &mut self,
        now: LocalTime,
        server: ServerId,
        peer_address: &Address,
        client_address: &Address,
    ) -> Result<EntryId, ChangeRefused> {
        let current = self.server.log.configuration();
        let change = Change { expected: current.index, ..Change::default() };
        let target = relocated(current, server, peer_address, client_address);
        self.begin_change(now, &change, target)
    }

    fn begin_change(
        &mut self,
        now: LocalTime,
        change: &Change,
        target: Result<Configuration, ChangeRefused>,
    ) -> Result<EntryId, ChangeRefused> {
        let begun = match self.leader_context(now) {
            Some(mut leader) => leader.begin_change(change, target),
            None => Err(ChangeRefused::NotLeader { leader: self.leader_address() }),
        };
        if let Err(refused) = &begun {
            self.server.stats.note_refused_change(refused);
        }
        begun
    }

    /// Returns the client address of the known leader.
    fn leader_address(&self) -> Option<Address> {
        let leader = self.server.log.configuration().member(self.leader()?)?;
        Some(leader.client_address.clone())
    }

    /// Starts transferring leadership to `to`, and returns the successor.
    ///
    /// If `to` is `None`, the leader chooses among the responding voters. In order of importance, it prefers
    /// free disk space, a disk that isn't slow, a higher priority and a longer log. The successor starts its
    /// election once it has durably stored the leader's whole log.
    ///
    /// During the transfer, this server rejects proposals and doesn't use its lease for reads. If the
    /// successor isn't elected within the maximum election timeout, this server reports
    /// [`Output::TransferFailed`](crate::Output::TransferFailed) and remains the leader. A successor with a
    /// slow disk gets more time.
    ///
    /// # Errors
    /// Fails if the transfer can't start. [`TransferRefused::Nobody`] is also returned if `to` is
    /// unresponsive or is repairing its log.
    pub fn transfer(&mut self, now: LocalTime, to: Option<ServerId>) -> Result<ServerId, TransferRefused> {
        match self.leader_context(now) {
            Some(mut leader) => leader.transfer(to),
            None => Err(TransferRefused::NotLeader { leader: self.leader_address() }),
        }
    }

    /// Shuts down a leader whose disk failed, and returns a successor together with the message that tells it
    /// to campaign.
    ///
    /// Returns `None` if this server isn't the leader, no responding voter has all committed entries, or a
    /// successor was already told to campaign.
    ///
    /// The message can be sent without writing to disk, and the lease is given up first. This method consumes
    /// `self` because the server can't do anything else afterward.
    #[must_use]
    pub fn abdicate(mut self, now: LocalTime) -> Option<(ServerId, PeerMessage)> {
        self.leader_context(now)?.abdicate()
    }

    /// Returns why this server started a leadership transfer or stepped down, if it did so since the last
    /// call.
    pub fn take_resignation(&mut self) -> Option<Resignation> {
        self.server.resignation.take()
    }

    /// Starts sending the newest snapshot to a follower that is waiting for its incorrect state to be
    /// replaced.
    ///
    /// Returns `false` if this server isn't the leader or has no snapshot, if `to` isn't a follower, or if a
    /// snapshot is already being sent to it.
    pub fn replace_state(&mut self, now: LocalTime, to: ServerId) -> bool {
        let Some(mut leader) = self.leader_context(now) else { return false };
        leader.replace_state(to)
    }

    /// Returns a follower that lost entries that it acknowledged in this term, without detecting any
    /// corruption. The same loss is never returned twice.
    ///
    /// This can happen if the follower's data directory was replaced with an older copy. Entries whose commit
    /// relied on that follower may be lost when the next leader is elected.
    pub fn take_forgetful(&mut self) -> Option<ServerId> {
        self.require_leader().ok()?.forgetful.take()
    }
}

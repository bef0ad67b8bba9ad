//! What a caller requests of the leader: commands, reads, changes of the configuration, transfers. Other
//! roles refuse.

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
    /// `decided_in` is set for a decision of the leader itself, such as the end of a session. It names the
    /// term in which the leader decided. In another term the entry is refused.
    ///
    /// # Errors
    /// If nothing was appended.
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
        // The leader's own entries have a reserve, so that commands can't keep it from its duties.
        let own = decided_in.is_some() || kind != EntryKind::Session;
        let server = &mut self.server;
        let bound = if own { server.own_entries_bound() } else { server.config.log_memory_bytes };
        if server.log.pinned_bytes() >= bound {
            server.stats.busy += 1;
            return Err(Refused::Busy);
        }
        Ok(server.append_own(now, kind, payload))
    }

    /// Requests a linearizable read. A later [`Output::ReadsReady`](crate::Output::ReadsReady) or
    /// [`Output::ReadsFailed`](crate::Output::ReadsFailed) names it.
    ///
    /// # Errors
    /// If this server does not lead.
    // Implements Q3 of protocol/reads.md.
    pub fn read(&mut self, _now: LocalTime, read: u64) -> Result<(), Refused> {
        self.require_leader()?.reads.waiting.push(read);
        Ok(())
    }

    /// Requests a linearizable read that the lease must not confirm, because an answer by lease came too
    /// late.
    ///
    /// # Errors
    /// If this server does not lead.
    pub fn read_by_round(&mut self, _now: LocalTime, read: u64) -> Result<(), Refused> {
        self.require_leader()?.reads.need_round.push(read);
        Ok(())
    }

    fn require_leader(&mut self) -> Result<&mut Leader, Refused> {
        let leader = self.leader();
        let State::Leader(state) = &mut self.state else { return Err(Refused::NotLeader { leader }) };
        Ok(state)
    }

    /// Asks all followers to answer, and returns the round for [`Raft::plan_since`]. A server that answers it
    /// was running after this call.
    ///
    /// # Errors
    /// If this server does not lead.
    pub fn begin_round(&mut self, now: LocalTime) -> Result<Round, Refused> {
        Ok(self.require_leader()?.unsent_round(now))
    }

    /// Returns what a change would do, and whether it would be refused now.
    #[must_use]
    pub fn plan(&self, now: LocalTime, change: &Change) -> Plan {
        self.plan_since(now, change, Round::ZERO)
    }

    /// As [`Raft::plan`], but counts only the servers that have answered a round from
    /// [`Raft::begin_round`] or a later one.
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

    /// Begins a change of the configuration.
    ///
    /// A server that has just stopped still counts as answering for an election timeout. So before a change
    /// of the voters, call [`Raft::begin_round`], and wait until [`Raft::plan_since`] has no refusal.
    ///
    /// The change is complete when [`Output::ConfigurationCommitted`](crate::Output::ConfigurationCommitted)
    /// names a configuration that is not joint, at or after the returned index.
    ///
    /// # Errors
    /// If nothing was changed.
    // Implements R7 of protocol/consensus.md.
    pub fn change(&mut self, now: LocalTime, change: &Change) -> Result<EntryId, ChangeRefused> {
        let target = target(self.server.log.configuration(), change);
        self.begin_change(now, change, target)
    }

    /// Begins to change the addresses of a member. Completion is reported as for [`Raft::change`].
    ///
    /// # Errors
    /// If nothing was changed.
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

    /// Begins to hand leadership over to `to`, and returns the successor.
    ///
    /// With `None` the successor is a voter that answers. Free disk space, then a disk that is not slow, then
    /// the highest priority, then the longest log decide. The successor starts its election when it holds the
    /// leader's whole log durably.
    ///
    /// Until another server leads, this one refuses proposals, and confirms reads by rounds only. After the
    /// maximum election timeout it reports [`Output::TransferFailed`](crate::Output::TransferFailed) and
    /// continues to lead. A successor with a slow disk gets more time.
    ///
    /// # Errors
    /// If the transfer was not begun. [`TransferRefused::Nobody`] also means that the server named does not
    /// answer.
    pub fn transfer(&mut self, now: LocalTime, to: Option<ServerId>) -> Result<ServerId, TransferRefused> {
        match self.leader_context(now) {
            Some(mut leader) => leader.transfer(to),
            None => Err(TransferRefused::NotLeader { leader: self.leader_address() }),
        }
    }

    /// Returns the last message of a leader whose disk has failed, and the voter that it makes the successor.
    ///
    /// The message needs no disk, and the lease ends before it is sent. The value is consumed because this
    /// server can do nothing more.
    #[must_use]
    pub fn abdicate(mut self, now: LocalTime) -> Option<(ServerId, PeerMessage)> {
        self.leader_context(now)?.abdicate()
    }

    /// Returns why this server has begun to hand over or has stepped down, if it did since the last call.
    pub fn take_resignation(&mut self) -> Option<Resignation> {
        self.server.resignation.take()
    }

    /// Begins to send the newest snapshot to a follower whose state is wrong and which waits for it.
    ///
    /// Returns false if this server does not lead, or a snapshot is on its way already.
    pub fn replace_state(&mut self, now: LocalTime, to: ServerId) -> bool {
        let Some(mut leader) = self.leader_context(now) else { return false };
        leader.replace_state(to)
    }

    /// Returns a follower that lost entries it had acknowledged in this term, without noticing the corruption.
    /// Each loss is returned once.
    ///
    /// One cause is an older copy of its data directory. Entries that were committed with its copy may be
    /// lost when the next leader is elected.
    pub fn take_forgetful(&mut self) -> Option<ServerId> {
        self.require_leader().ok()?.forgetful.take()
    }
}

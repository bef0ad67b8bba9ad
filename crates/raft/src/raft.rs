//! The entry points of the Raft state machine, which dispatch each input according to the server's role and
//! collect the outputs.

use alloc::vec::Vec;

use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{EntryId, LocalTime, ServerId, Term};
use bytes::Bytes;

use crate::invariant::Watermarks;
use crate::leader::{Leader, LeaderContext};
use crate::server::{Recovered, Server};
use crate::state::State;
use crate::{Config, Input, OlderEntries, Output, Role, quorum};

/// How far a message's term may be ahead of this server's term. Real elections never open a gap this large.
const TERM_JUMP: u64 = 1 << 32;

/// The Raft state machine of one server.
#[derive(Debug)]
pub struct Raft {
    pub(crate) server: Server,
    pub(crate) state: State,
    pub(crate) checked: Watermarks,
    /// The role, term and leader reported in the last [`Output::RoleChanged`].
    reported: (Role, Term, Option<ServerId>),
}

impl Raft {
    /// Creates a server from its recovered state. The server starts as a follower with no leader.
    ///
    /// `seed` seeds the random election timeouts.
    ///
    /// # Panics
    /// Panics if `config` is invalid, or if `server` isn't a member of any recovered configuration.
    #[must_use]
    pub fn new(config: Config, server: ServerId, recovered: Recovered, seed: u64, now: LocalTime) -> Self {
        Raft::with_older(config, server, recovered, OlderEntries::default(), seed, now)
    }

    /// Like [`Raft::new`], but leaves the first entries after the snapshot, described by `older`, on disk.
    ///
    /// The server reads them when it needs them, with an [`Output::Fetch`] addressed to itself. `recovered`
    /// must contain at least one entry that follows them.
    #[doc(hidden)]
    #[must_use]
    pub fn with_older(
        config: Config,
        server: ServerId,
        recovered: Recovered,
        older: OlderEntries,
        seed: u64,
        now: LocalTime,
    ) -> Self {
        let mut server = Server::new(config, server, recovered, older, seed, now);
        let reported = (Role::Follower, server.hard_state.term, None);
        // A server that is the only voter leaves its election timer expired, so that it campaigns
        // immediately.
        if !quorum::holds(server.log.configuration(), |voter| voter == server.id) {
            server.restart_election(now);
        }
        Raft { server, state: State::Follower, checked: Watermarks::default(), reported }
    }

    /// Sets the payload of the no-op entry that this server appends whenever it becomes the leader. The
    /// payload is empty by default.
    pub fn set_no_op(&mut self, payload: Bytes) {
        self.server.no_op = payload;
    }

    /// Processes one input. Outputs accumulate until [`Raft::drain`].
    pub fn step(&mut self, now: LocalTime, input: Input) {
        match input {
            Input::Tick => self.on_tick(now),
            Input::Received { .. } if self.server.contradicted_at.is_some() => {}
            Input::Received { from, message } => self.on_message(now, from, message),
            Input::LinkOpened { to } => self.on_link_opened(now, to),
            Input::LinkClosed { from } => self.on_link_closed(now, from),
            Input::Written { token } => self.on_written(now, token),
            Input::SnapshotPublished { meta } => self.on_snapshot_published(meta),
            Input::ChunkWritten { last, outcome } => self.server.on_chunk_written(last, outcome),
            Input::Installed { last } => self.server.on_installed(now, last),
            Input::NotWritten { token } => self.server.on_not_written(token),
            Input::Room(room) => self.server.on_disk_space(room),
            Input::Fetched { to, from, entries } if to == self.server.id => {
                self.server.on_slice(from, entries)
            }
            Input::Fetched { to, from, entries } => {
                if let Some(mut leader) = self.leader_context(now) {
                    leader.on_fetched(to, from, entries);
                }
            }
            Input::ChunkRead { to, last, offset, data } => {
                if let Some(mut leader) = self.leader_context(now) {
                    leader.on_chunk_read(to, last, offset, data);
                }
            }
        }
        if let Some(mut leader) = self.leader_context(now) {
            let steps_down = leader.after_input();
            if steps_down {
                self.follow(now);
            }
        }
        self.report_role();
        self.check_invariants();
    }

    /// Reports that the snapshot ending at `last` couldn't be read back, and that the state machine is
    /// unchanged.
    ///
    /// Call this in response to [`Output::Install`], instead of passing [`Input::Installed`]. The server then
    /// asks the leader to resend the snapshot.
    pub fn abandon_install(&mut self, last: EntryId) {
        self.server.on_not_installed(last);
        self.check_invariants();
    }

    /// Finishes a batch of inputs and returns all outputs in order, including the messages and the disk write
    /// for any new entries.
    pub fn drain(&mut self, now: LocalTime) -> Vec<Output> {
        if self.is_established() {
            self.server.clock.start(now);
        }
        if let Some(mut leader) = self.leader_context(now) {
            leader.begin_read_round();
            // Send the entries before writing them locally, so that the leader and its followers write in
            // parallel (§10.2.1).
            leader.replicate();
        }
        let committed = self.server.take_committed_configurations();
        if !committed.is_empty() && self.as_leader().is_some() {
            self.server.configure_reserves();
        }
        self.server.write(now);
        self.server.emit_committed();
        for configuration in committed {
            self.server.outputs.push(Output::ConfigurationCommitted { configuration });
        }
        self.check_invariants();
        core::mem::take(&mut self.server.outputs)
    }

    /// Returns the time by which the caller must pass the next [`Input::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<LocalTime> {
        Some(self.server.timers.next(self.as_leader().is_some()))
    }

    /// Returns the leader's state, or `None` if this server isn't the leader.
    pub(crate) fn as_leader(&self) -> Option<&Leader> {
        let State::Leader(leader) = &self.state else { return None };
        Some(leader)
    }

    /// Returns the context for leader operations, or `None` if this server isn't the leader.
    pub(crate) fn leader_context(&mut self, now: LocalTime) -> Option<LeaderContext<'_>> {
        let State::Leader(leader) = &mut self.state else { return None };
        Some(LeaderContext { leader, server: &mut self.server, now })
    }

    /// Returns the leader context for handling a response from `term`, or `None` if the response must be
    /// ignored. A newer term also makes this server step down.
    fn leader_context_in(&mut self, now: LocalTime, term: Term) -> Option<LeaderContext<'_>> {
        self.adopt_term(now, term);
        self.leader_context(now).filter(|leader| leader.server.hard_state.term == term)
    }

    fn on_tick(&mut self, now: LocalTime) {
        if let Some(mut leader) = self.leader_context(now) {
            if now < leader.server.timers.heartbeat {
                return;
            }
            let steps_down = leader.on_heartbeat();
            if steps_down {
                self.follow(now);
            }
        } else if self.server.timers.take_fast(now, &mut self.server.rng) && self.server.may_campaign(now) {
            self.server.stats.fast_prevote += 1;
            self.start_pre_vote(now);
        } else if now >= self.server.timers.election {
            self.on_election_timeout(now);
        }
    }

    fn on_message(&mut self, now: LocalTime, from: ServerId, message: PeerMessage) {
        let term = sender_term(&message);
        let own = self.server.hard_state.term;
        // Adopting a huge term would leave too few terms for future elections.
        let believable = term.0 <= own.0.saturating_add(TERM_JUMP) && term.0 < u64::MAX;
        if from == self.server.id || !believable {
            self.server.stats.hostile_refused += 1;
            return;
        }
        if !self.accepts(from, &message) {
            self.server.stats.removed_ignored += 1;
            return;
        }
        match message {
            PeerMessage::PreVote(message) => self.on_pre_vote(now, from, &message),
            PeerMessage::PreVoteReply(reply) => self.on_pre_vote_reply(now, from, &reply),
            PeerMessage::RequestVote(message) => self.on_request_vote(now, from, &message),
            PeerMessage::RequestVoteReply(reply) => self.on_request_vote_reply(now, from, &reply),
            PeerMessage::AppendEntries(message) => self.on_append_entries(now, from, message),
            PeerMessage::AppendEntriesReply(reply) => {
                if let Some(mut leader) = self.leader_context_in(now, reply.term) {
                    leader.on_append_entries_reply(from, &reply);
                }
            }
            PeerMessage::InstallSnapshot(message) => self.on_install_snapshot(now, from, message),
            PeerMessage::InstallSnapshotReply(reply) => {
                if let Some(mut leader) = self.leader_context_in(now, reply.term) {
                    leader.on_install_snapshot_reply(from, &reply);
                }
            }
            PeerMessage::TimeoutNow(message) => self.on_timeout_now(now, from, &message),
            PeerMessage::Configure(message) => self.on_configure(now, message),
        }
    }

    /// Whether to process a message from `from`. Messages from removed servers are ignored.
    ///
    /// Server IDs are assigned in ascending order and never reused, so an ID that was assigned but isn't in
    /// the configuration belongs to a removed server. A higher, unknown ID is accepted because this server
    /// may be behind, and the sender may be a new leader or candidate (§4.1).
    ///
    /// There are two exceptions. A follower still listens to the current term's leader while that leader
    /// transfers leadership after its own removal. A leader also accepts responses from the servers that it
    /// is still notifying of their removal.
    fn accepts(&self, from: ServerId, message: &PeerMessage) -> bool {
        let committed = &self.server.committed_configuration;
        let latest = self.server.log.configuration();
        let replies =
            matches!(message, PeerMessage::AppendEntriesReply(_) | PeerMessage::InstallSnapshotReply(_));
        let informed = self.as_leader().is_some_and(|leader| leader.progress.contains_key(&from));
        let may_be_new = from.0 >= committed.next_server_id;
        let is_member = committed.member(from).is_some() || latest.member(from).is_some();
        let is_leader = self.server.leader_view.leader == Some(from);
        may_be_new || is_member || is_leader || (replies && informed)
    }

    /// Resumes the work that was waiting for a write to become durable: sending held messages, counting this
    /// server's own vote, and acknowledging or committing entries.
    fn on_written(&mut self, now: LocalTime, token: u64) {
        if !self.server.on_written(now, token) {
            return;
        }
        self.count_own_vote(now);
        if let Some(mut leader) = self.leader_context(now) {
            leader.advance_commit();
        } else if matches!(self.state, State::Follower) {
            self.server.acknowledge_durable();
        }
        self.server.release_memory(self.compactable_index());
    }

    /// Resends whatever may have been lost on the previous connection to `to`.
    fn on_link_opened(&mut self, now: LocalTime, to: ServerId) {
        match &mut self.state {
            State::Leader(leader) => {
                LeaderContext { leader, server: &mut self.server, now }.on_link_opened(to)
            }
            State::Candidate(ballot) => self.server.send_request_vote(ballot, to),
            State::PreCandidate(_) => self.server.send_pre_vote(to),
            State::Follower => {}
        }
    }

    fn report_role(&mut self) {
        let present = (self.role(), self.server.hard_state.term, self.leader());
        if present != self.reported {
            self.reported = present;
            let (role, term, leader) = present;
            self.server.outputs.push(Output::RoleChanged { role, term, leader });
        }
    }
}

/// Returns the sender's term as stated in `message`. For a `PreVote`, this is the term in which the sender
/// would campaign.
fn sender_term(message: &PeerMessage) -> Term {
    match message {
        PeerMessage::PreVote(message) => message.term,
        PeerMessage::PreVoteReply(reply) => reply.current,
        PeerMessage::RequestVote(message) => message.term,
        PeerMessage::RequestVoteReply(reply) => reply.term,
        PeerMessage::AppendEntries(message) => message.term,
        PeerMessage::AppendEntriesReply(reply) => reply.term,
        PeerMessage::InstallSnapshot(message) => message.term,
        PeerMessage::InstallSnapshotReply(reply) => reply.term,
        PeerMessage::TimeoutNow(message) => message.term,
        PeerMessage::Configure(message) => message.term,
    }
}

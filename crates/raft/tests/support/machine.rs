//! A single Raft state machine and its disk, for testing individual rules. The test plays all other servers.

use std::time::Duration;

use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{
    Configuration, Entry, EntryId, EntryKind, HardState, Index, LocalTime, Term, WriteBatch,
};
use atomix_raft::{Config, Input, Output, Raft, Recovered, Refused, Role};
use bytes::Bytes;

use super::words::{configuration, log, pre_vote_granted, said, server, vote_granted};

/// A server under test.
#[derive(Debug)]
pub(crate) struct Machine {
    /// The Raft state machine.
    pub(crate) raft: Raft,
    /// Current time of the server.
    pub(crate) now: LocalTime,
    /// All outputs so far.
    pub(crate) outputs: Vec<Output>,
    /// The incomplete write.
    pub(crate) write: Option<(u64, WriteBatch)>,
    /// Whether committed entries are applied at once.
    pub(crate) applies: bool,
    /// Durable state.
    disk: (HardState, Vec<Entry>, Option<Index>),
    configuration: Configuration,
}

impl Machine {
    /// Server 1 of a new cluster, in this term. The terms are those of its log entries.
    pub(crate) fn new(voters: u64, learners: u64, term: u64, terms: &[u64]) -> Self {
        Machine::with(Config::default(), 1, configuration(voters, learners), term, log(terms))
    }

    /// Server 1 of three voters.
    pub(crate) fn follower(term: u64, terms: &[u64]) -> Self {
        Machine::new(3, 0, term, terms)
    }

    /// Server `own` of this configuration, in this term, with these entries.
    pub(crate) fn with(
        config: Config,
        own: u64,
        configuration: Configuration,
        term: u64,
        entries: Vec<Entry>,
    ) -> Self {
        let hard_state = HardState { term: Term(term), voted_for: None };
        let recovered = Recovered { hard_state, configuration, snapshot: None, entries, abstention: None };
        Machine::recovered(config, own, recovered)
    }

    /// Server `own` with this durable state. It has been up so long that promises of its last process are
    /// over.
    pub(crate) fn recovered(config: Config, own: u64, recovered: Recovered) -> Self {
        let disk = (recovered.hard_state, recovered.entries.clone(), recovered.abstention);
        let configuration = recovered.configuration.clone();
        let now = LocalTime::from_millis(10_000);
        let raft = Raft::new(config, server(own), recovered, 7, LocalTime::from_millis(9_700));
        let outputs = Vec::new();
        let write = None;
        Machine { raft, now, outputs, write, applies: true, disk, configuration }
    }

    /// Leader of the next term. Its first entry was sent and is not durable yet.
    ///
    /// # Panics
    /// If the server does not win the election.
    pub(crate) fn leader(config: Config, voters: u64, learners: u64, term: u64, terms: &[u64]) -> Self {
        let mut machine = Machine::with(config, 1, configuration(voters, learners), term, log(terms));
        machine.campaign();
        machine.persist();
        for voter in 2..=voters {
            machine.hear(voter, vote_granted(term + 1));
        }
        assert_eq!(machine.raft.role(), Role::Leader);
        machine
    }

    /// Lets the server become a candidate. Its vote for itself is not durable yet.
    ///
    /// # Panics
    /// If the server does not become a candidate.
    pub(crate) fn campaign(&mut self) {
        self.pass(700);
        let current = self.raft.term();
        let voters = self.configuration.voters().collect::<Vec<_>>();
        for voter in voters {
            if self.raft.role() == Role::PreCandidate && voter != self.raft.server() {
                self.hear(voter.0, pre_vote_granted(current.next().0, current.0));
            }
        }
        assert_eq!(self.raft.role(), Role::Candidate);
    }

    /// Gives the server an input. Returns all outputs.
    pub(crate) fn input(&mut self, input: Input) -> Vec<Output> {
        self.raft.step(self.now, input);
        self.drain()
    }

    /// Ends a batch of inputs. Returns all outputs.
    ///
    /// # Panics
    /// If the server begins a write while another one is incomplete.
    pub(crate) fn drain(&mut self) -> Vec<Output> {
        let outputs = self.raft.drain(self.now);
        for output in &outputs {
            match output {
                Output::Write { token, batch } => {
                    assert!(self.write.replace((*token, batch.clone())).is_none(), "one write at a time");
                }
                Output::Committed { entries } if self.applies => {
                    self.raft.applied(entries[entries.len() - 1].id.index);
                }
                _ => {}
            }
        }
        self.outputs.extend(outputs.iter().cloned());
        outputs
    }

    /// Delivers a message. Returns the messages that the server sends at once.
    pub(crate) fn hear(&mut self, from: u64, message: PeerMessage) -> Vec<PeerMessage> {
        said(&self.input(Input::Received { from: server(from), message }))
    }

    /// Completes the write. Returns the messages that the server sends then.
    pub(crate) fn persist(&mut self) -> Vec<PeerMessage> {
        let Some((token, batch)) = self.write.take() else { return Vec::new() };
        if let Some(last) = batch.truncate_after {
            self.disk.1.truncate(last.index.0 as usize);
        }
        self.disk.0 = batch.hard_state.unwrap_or(self.disk.0);
        self.disk.1.extend(batch.entries);
        self.disk.2 = batch.abstention.unwrap_or(self.disk.2);
        said(&self.input(Input::Written { token }))
    }

    /// Cuts the power and restarts the server. An incomplete write is lost.
    pub(crate) fn restart(self) -> Self {
        let ((hard_state, entries, abstention), configuration) = (self.disk, self.configuration);
        let recovered = Recovered { hard_state, configuration, snapshot: None, entries, abstention };
        Machine::recovered(Config::default(), self.raft.server().0, recovered)
    }

    /// Advances the time.
    pub(crate) fn pass(&mut self, millis: u64) -> Vec<Output> {
        self.now = self.now + Duration::from_millis(millis);
        self.input(Input::Tick)
    }

    /// The terms of all log entries.
    ///
    /// # Panics
    /// If the server has compacted its log.
    pub(crate) fn terms(&self) -> Vec<u64> {
        (1..=self.raft.last().index.0)
            .map(|index| self.raft.entry_term(Index(index)).expect("a known entry").0)
            .collect()
    }

    /// Proposes a command. The next drain sends it.
    ///
    /// # Errors
    /// If the server refuses the command.
    pub(crate) fn propose_quietly(&mut self, payload: &'static [u8]) -> Result<EntryId, Refused> {
        self.raft.propose(self.now, EntryKind::Session, Bytes::from_static(payload), None)
    }

    /// Proposes a command. Returns the messages that the server sends.
    ///
    /// # Panics
    /// If the server refuses the command.
    pub(crate) fn propose(&mut self, payload: &'static [u8]) -> Vec<PeerMessage> {
        self.propose_quietly(payload).expect("a leader with room");
        said(&self.drain())
    }

    /// The index up to which the leader considers a follower's log durable.
    pub(crate) fn matched(&self, follower: u64) -> u64 {
        self.raft.matches().find(|(id, _)| *id == server(follower)).map_or(0, |(_, index)| index.0)
    }

    /// All committed entries.
    pub(crate) fn committed(&self) -> Vec<Entry> {
        let committed = self.outputs.iter().filter_map(|output| match output {
            Output::Committed { entries } => Some(entries.clone()),
            _ => None,
        });
        committed.flatten().collect()
    }
}

//! A fixture with a single server whose messages and clock the test controls.

use std::time::Duration;

use atomix_protocol::peer::{AppendEntriesReply, AppendOutcome, PeerMessage, PreVoteReply, RequestVoteReply};
use atomix_protocol::{
    Address, Configuration, HardState, Incarnation, Index, LocalTime, Member, MemberKind, Round, ServerId,
    Term,
};
use atomix_raft::{Config, Input, Output, Raft, Recovered, Role};

/// One server whose disk writes at once. The test plays the other servers.
pub(crate) struct Single {
    pub(crate) raft: Raft,
    pub(crate) now: LocalTime,
    /// Outputs of the last input.
    pub(crate) last: Vec<Output>,
}

impl Single {
    /// Returns a server of these members as it starts.
    pub(crate) fn new(id: u64, config: Config, term: Term, members: &[(u64, MemberKind, u8)]) -> Self {
        let member = |(id, kind, priority): &(u64, MemberKind, u8)| Member {
            id: ServerId(*id),
            incarnation: Incarnation((*id).into()),
            peer_address: Address::default(),
            client_address: Address::default(),
            kind: *kind,
            priority: *priority,
        };
        let members = members.iter().map(member).collect();
        let configuration = Configuration { members, next_server_id: 4, ..Configuration::default() };
        let hard_state = HardState { term, voted_for: None };
        let recovered =
            Recovered { hard_state, configuration, snapshot: None, entries: Vec::new(), abstention: None };
        let now = LocalTime::from_millis(10_000);
        Single { raft: Raft::new(config, ServerId(id), recovered, 7, now), now, last: Vec::new() }
    }

    /// Completes all writes at once.
    pub(crate) fn drain(&mut self) -> Vec<Output> {
        self.last.clear();
        loop {
            let outputs = self.raft.drain(self.now);
            if outputs.is_empty() {
                return self.last.clone();
            }
            for output in outputs {
                match &output {
                    Output::Write { token, .. } => self.raft.step(self.now, Input::Written { token: *token }),
                    Output::Committed { entries } => self.raft.applied(entries[entries.len() - 1].id.index),
                    _ => {}
                }
                self.last.push(output);
            }
        }
    }

    pub(crate) fn input(&mut self, input: Input) -> Vec<PeerMessage> {
        self.raft.step(self.now, input);
        let outputs = self.drain().into_iter();
        let sent = outputs.filter_map(|output| match output {
            Output::Send { message, .. } => Some(message),
            _ => None,
        });
        sent.collect()
    }

    pub(crate) fn hear(&mut self, from: u64, message: PeerMessage) -> Vec<PeerMessage> {
        self.input(Input::Received { from: ServerId(from), message })
    }

    pub(crate) fn pass(&mut self, millis: u64) {
        self.now = self.now + Duration::from_millis(millis);
        self.input(Input::Tick);
    }

    /// Makes this server the leader, with the vote of server 2.
    pub(crate) fn lead(&mut self) {
        self.pass(700);
        let current = self.raft.term();
        let asked = self.raft.term().next();
        self.hear(
            2,
            PeerMessage::PreVoteReply(PreVoteReply { asked, granted: true, current, sticky: false }),
        );
        self.hear(2, PeerMessage::RequestVoteReply(RequestVoteReply { term: asked, asked, granted: true }));
        assert_eq!(self.raft.role(), Role::Leader);
    }

    /// A follower answers the last round.
    pub(crate) fn answer(&mut self, from: u64, durable: Index) {
        let outcome = AppendOutcome::Durable(durable);
        let reply = append_reply(self.raft.term(), self.raft.round(), outcome);
        self.hear(from, reply);
    }
}

/// Returns a reply of a follower with free disk space and a whole log.
pub(crate) fn append_reply(term: Term, round: Round, outcome: AppendOutcome) -> PeerMessage {
    let room = true;
    let abstains = false;
    PeerMessage::AppendEntriesReply(AppendEntriesReply { term, round, room, abstains, outcome })
}

/// Returns a reply from term 7, which is later than the term of any leader here.
pub(crate) fn later_term() -> PeerMessage {
    append_reply(Term(7), Round::ZERO, AppendOutcome::StaleTerm)
}

//! A three-server fixture that records its clients' calls and checks their results against the journal of
//! applied commands.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix_engine::{Engine, Options};
use atomix_protocol::client::{Consistency, ManageAction};
use atomix_protocol::envelope::{Envelope, Operation};
use atomix_protocol::{Index, InstanceId, Sequence};
use atomix_session::core::{Core, Output};
use atomix_session::{SessionError, SessionState};
use bytes::Bytes;

use crate::support::world::{CLIENTS, Ending, World, words};

pub(super) const MS: Duration = Duration::from_millis(1);
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const WINDOW: u64 = 16;
pub(super) const RESERVE: u64 = 4;
pub(super) const CONSISTENCIES: [Consistency; 3] =
    [Consistency::Linearizable, Consistency::Sequential, Consistency::Causal];

/// How a command is submitted.
#[derive(Clone, Copy)]
pub(super) enum Mode {
    Plain,
    Within(Duration),
    Detached,
}

struct Command {
    instance: u64,
    /// Its line in the journal. No other command has the same.
    text: String,
    mode: Mode,
}

/// The index and the own commands that an answer must include.
struct Query {
    index: Index,
    through: Sequence,
}

pub(super) struct Scene {
    pub(super) world: World,
    commands: [BTreeMap<Sequence, Command>; 2],
    queries: [BTreeMap<u64, Query>; 2],
}

impl Scene {
    pub(super) fn new() -> Self {
        Scene::with(0, |_| ())
    }

    /// Connects two clients that watch the journal. Client 1 reads at the server after the leader.
    pub(super) fn with(seed: u64, options: fn(&mut Options)) -> Self {
        let mut world = World::new(3).seeded(seed);
        world.options = options;
        world.start_all();
        world.until("a leader", |world| world.leader().is_some());
        let follower = (world.leader().expect("one") + 1) % 3;
        for client in 0..2 {
            world.client_with(|world, options| {
                options.session_timeout = TIMEOUT;
                options.window = WINDOW;
                options.reserve = RESERVE;
                options.command_bytes = 1_000;
                options.read_from = (client == 1).then(|| world.servers[follower].address.clone());
            });
            world.write(client, "watch");
        }
        world.run(TIMEOUT);
        Scene { world, commands: Default::default(), queries: Default::default() }
    }

    pub(super) fn core(&self, client: usize) -> &Core {
        &self.world.clients[client].core
    }

    pub(super) fn leader(&self) -> usize {
        self.world.leader().expect("a leader")
    }

    pub(super) fn engine(&self) -> &Engine {
        self.world.engine(self.leader())
    }

    pub(super) fn submit(&mut self, client: usize, verb: &str) -> Sequence {
        self.try_submit(client, 0, verb, Mode::Plain).expect("room")
    }

    /// Submits a command of an instance; zero for none.
    pub(super) fn try_submit(
        &mut self,
        client: usize,
        instance: u64,
        verb: &str,
        mode: Mode,
    ) -> Option<Sequence> {
        let text = format!("{verb} {client}-{}", self.commands[client].len());
        let mut body = Bytes::from(text.clone());
        if instance > 0 {
            body =
                Envelope::Operation(Operation { instance: InstanceId(instance), number: 1 }, body).encode();
        }
        let now = self.world.now;
        let core = &mut self.world.clients[client].core;
        let submitted = match mode {
            Mode::Plain => core.submit(now, body, None),
            Mode::Within(limit) => core.submit(now, body, Some(now + limit)),
            Mode::Detached => core.submit_detached(now, body),
        };
        let sequence = submitted.ok()?;
        let earlier = self.commands[client].insert(sequence, Command { instance, text, mode });
        assert!(earlier.is_none(), "two commands have the sequence {sequence}");
        self.world.drain(CLIENTS + client);
        Some(sequence)
    }

    pub(super) fn query(
        &mut self,
        client: usize,
        consistency: Consistency,
        limit: Option<Duration>,
    ) -> Option<u64> {
        let done = self.world.clients.iter().flat_map(|client| client.endings.values().flatten());
        let index = done.map(|outcome| outcome.index).max().unwrap_or(Index::ZERO);
        let through = self.commands[client].keys().next_back().copied().unwrap_or(Sequence::ZERO);
        let query = match consistency {
            Consistency::Linearizable => Query { index, through },
            Consistency::Sequential => Query { index: Index::ZERO, through },
            Consistency::Causal => Query { index: Index::ZERO, through: Sequence::ZERO },
        };
        let now = self.world.now;
        let deadline = limit.map(|limit| now + limit);
        let number = self.world.clients[client].core.query(now, Bytes::new(), consistency, deadline).ok()?;
        self.queries[client].insert(number, query);
        self.world.drain(CLIENTS + client);
        Some(number)
    }

    pub(super) fn close(&mut self, client: usize) {
        self.world.clients[client].core.close(self.world.now);
        self.world.drain(CLIENTS + client);
    }

    pub(super) fn ending(&self, client: usize, sequence: Sequence) -> Option<&Ending> {
        self.world.clients[client].endings.get(&sequence.0)
    }

    pub(super) fn states(&self, client: usize) -> Vec<SessionState> {
        let state = |output: &Output| if let Output::State(state) = output { Some(*state) } else { None };
        self.world.clients[client].reports.iter().filter_map(state).collect()
    }

    /// Stalls all links of a client.
    pub(super) fn silence(&mut self, client: usize, time: Duration) {
        for server in 0..3 {
            self.world.stall(server, CLIENTS + client, time);
        }
    }

    pub(super) fn change_leader(&mut self) {
        let leader = self.leader();
        let desk = self.world.desk(leader);
        self.world.ordered(desk, 1, ManageAction::Transfer(None));
        self.world.until("another leader", |world| world.leader().is_some_and(|next| next != leader));
    }

    pub(super) fn wait_for_end(&mut self, client: usize) {
        self.world.until("end of the session", |world| world.clients[client].core.state().is_final());
    }

    /// Waits until all calls have ended and all events have arrived. Then checks them.
    pub(super) fn check(&mut self) {
        let limit = self.world.now + 30 * TIMEOUT;
        while !(0..2).all(|client| self.is_quiet(client)) {
            assert!(self.world.now < limit, "a result or an event is missing:\n{}", self.world.describe());
            self.world.run(50 * MS);
        }
        let digest = |world: &World, server| world.engine(server).table().digest();
        self.world.until("one state", |world| (1..3).all(|server| digest(world, server) == digest(world, 0)));
        let journal = self.world.lines(0);
        for client in 0..2 {
            let events =
                Vec::from_iter(self.world.clients[client].events.iter().map(|(_, text)| text.as_str()));
            assert!(published(&journal).starts_with(&events), "{events:?} are not the events of {journal}");
            self.check_effects(client, &journal);
            self.check_order(client);
        }
    }

    fn is_quiet(&self, client: usize) -> bool {
        let Some(leader) = self.world.leader() else { return false };
        let seen = &self.world.clients[client];
        self.commands[client].keys().all(|sequence| seen.endings.contains_key(&sequence.0))
            && seen.answers.len() == self.queries[client].len()
            && (seen.core.state().is_final()
                || seen.events.len() >= published(&self.world.lines(leader)).len())
    }

    fn check_effects(&self, client: usize, journal: &str) {
        let seen = &self.world.clients[client];
        let mut applied = BTreeMap::new();
        for (sequence, Command { text, .. }) in &self.commands[client] {
            let lines = (1_usize..).zip(journal.split(','));
            let places =
                Vec::from_iter(lines.filter(|(_, line)| *line == text.as_str()).map(|(place, _)| place));
            let ending = &seen.endings[&sequence.0];
            let is_true = match (ending, &places[..]) {
                (Ok(_), [place]) => words(ending) == place.to_string(),
                (Err(SessionError::Unknown(_)), [_]) | (Err(_), []) => true,
                _ => false,
            };
            assert!(is_true, "`{text}` ends as {ending:?}, and is at the places {places:?}");
            if let [place] = places[..] {
                applied.insert(*sequence, place);
            }
        }
        assert!(applied.values().is_sorted(), "commands are applied out of order: {applied:?}");
        for (number, query) in &self.queries[client] {
            let answer = &seen.answers[number];
            let Ok(outcome) = answer else { continue };
            let lines = words(answer).split(',').count();
            let has_own = applied.range(..=query.through).all(|(_, place)| *place <= lines);
            assert!(has_own && outcome.index >= query.index, "query {number} misses an earlier command");
        }
    }

    /// Checks the order in which the caller has got results and events.
    fn check_order(&self, client: usize) {
        let mut reported = Index::ZERO;
        let mut last_ended = BTreeMap::new();
        for report in &self.world.clients[client].reports {
            match report {
                Output::Event { index, .. } => {
                    assert!(*index > reported, "{report:?} follows a later result")
                }
                Output::Answered(_, Ok(outcome)) => {
                    assert!(outcome.index >= reported, "{report:?} goes back in time");
                    reported = outcome.index;
                }
                Output::Completed(sequence, ending) => {
                    if let Ok(outcome) = ending {
                        reported = reported.max(outcome.index);
                    }
                    if let Some(command) = self.commands[client].get(sequence)
                        && !matches!(command.mode, Mode::Within(_))
                    {
                        let earlier = last_ended.insert(command.instance, *sequence);
                        assert!(earlier < Some(*sequence), "{sequence} ends after {earlier:?}");
                    }
                }
                _ => {}
            }
        }
    }
}

fn published(journal: &str) -> Vec<&str> {
    journal.split(',').filter_map(|line| line.trim_start_matches('!').strip_prefix("tell ")).collect()
}

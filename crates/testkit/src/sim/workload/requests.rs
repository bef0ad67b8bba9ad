//! Requests of a client's users: openings, commands and queries.

use std::time::Duration;

use atomix_collections::map::op;
use atomix_coordination::lock::op::Inspect;
use atomix_protocol::client::Consistency;
use atomix_protocol::{Index, LocalTime, Sequence};
use atomix_resource::Operation;
use atomix_resource::fencing::Fenced;
use atomix_session::core::Core;
use atomix_session::{Clock, NotDone};

use crate::sim::nodes::client::{Asked, Client, ClientSession, Shared};
use crate::sim::run::coverage::Situation;
use crate::sim::run::settings::Settings;
use crate::sim::workload::contender::{Action, Lock};
use crate::sim::workload::operation::{Call, Command, LockCommand, Place, Purpose, key_bytes};
use crate::sim::workload::watcher::Watcher;

/// Limit of operations in progress. More load than the cluster can handle shows nothing new.
const OUTSTANDING: usize = 40;

/// How a user waits for a command.
#[derive(Clone, Copy)]
enum Waiting {
    Forever,
    /// Until the run's timeout of operations.
    Limited,
    /// Not at all, as in the `Drop` of a guard.
    Detached,
}

impl Client {
    /// Lets the users begin new operations.
    pub(crate) fn act(&mut self, shared: &mut Shared<'_>) {
        let ClientSession { handles, commands, last_submitted, id, .. } = &self.session;
        // Abandoned commands count too, until they are in the log.
        let uncommitted = self.record(shared.model).map_or(0, |record| last_submitted.since(record.last()));
        let is_loaded = self.outstanding().max(uncommitted as usize) >= OUTSTANDING;
        if !self.active || is_loaded || id.is_none() || self.is_over() {
            return;
        }
        let wanted = self.places(shared.settings);
        let has_map = handles.contains_key(&Place::Map);
        let opens = |place| commands.values().any(|sent| sent.command.purpose == Purpose::Open(place));
        if let Some(place) = wanted.iter().find(|place| !handles.contains_key(place) && !opens(**place)) {
            self.submit(place.open(), Waiting::Forever, shared);
        } else if shared.faults_on && self.random.chance(shared.settings.demand.deletes) {
            let Some(place) = self.random.pick(&wanted) else { return };
            let delete = place.delete(self.random.chance(0.5));
            self.submit(delete, Waiting::Forever, shared);
        } else {
            if self.role.watches && has_map {
                self.change_watches(shared);
            }
            if self.role.contends {
                self.contend(shared);
            }
            if self.role.writes && has_map {
                self.use_map(shared);
            }
        }
    }

    /// Sometimes begins or ends a watch.
    fn change_watches(&mut self, shared: &mut Shared<'_>) {
        let Watcher { random, watches, .. } = &mut self.watcher;
        if watches.len() < 2 && random.chance(if watches.is_empty() { 0.6 } else { 0.05 }) {
            let all = random.chance(0.6);
            let key = key_bytes(random.below(shared.settings.keys));
            self.watch(if all { op::Scope::All } else { op::Scope::Key(key) }, shared);
        } else if random.chance(0.03)
            && let Some(watch) = watches.pop()
        {
            self.call_map(&op::Unwatch { watch }, shared);
        }
    }

    /// Registers a watch. Returns `None` if the session refuses it.
    fn watch(&mut self, scope: op::Scope, shared: &mut Shared<'_>) -> Option<Sequence> {
        let command = self.command(Place::Map, Purpose::Watch, &Call::new(&op::Watch { scope }))?;
        self.submit(command, Waiting::Forever, shared).inspect(|watch| self.watcher.watches.push(*watch))
    }

    /// Registers very many watches, as long as the session has room.
    pub(crate) fn register_watches(&mut self, count: usize, shared: &mut Shared<'_>) {
        if self.role.watches && self.session.handles.contains_key(&Place::Map) {
            for _ in 0..count {
                let key = key_bytes(self.random.below(shared.settings.keys));
                let Some(_) = self.watch(op::Scope::Key(key), shared) else { return };
            }
        }
    }

    /// Writes to the map, as long as the session has room.
    pub(crate) fn flood(&mut self, count: u64, shared: &mut Shared<'_>) {
        for _ in 0..count {
            let put = self.draw_put(shared.settings);
            let Some(_) = self.call_map(&put, shared) else { return };
        }
    }

    fn contend(&mut self, shared: &mut Shared<'_>) {
        let Some(valid_until) = self.ask_core(Core::valid_until) else { return };
        self.contender.let_go(self.shown.now(), valid_until);
        let locks = self.session.handles.values().filter(|handle| handle.place != Place::Map).map(Lock::of);
        for action in self.contender.plan(locks, shared.settings) {
            match action {
                Action::Command(lock, command) => {
                    let acquires = matches!(command, LockCommand::Acquire(_));
                    let waiting = if acquires { Waiting::Limited } else { Waiting::Detached };
                    let encoded = self.command(lock.place, Purpose::Lock(command), &command.call());
                    match encoded.and_then(|encoded| self.submit(encoded, waiting, shared)) {
                        Some(sequence) => self.contender.submitted(lock, sequence, command),
                        None if acquires => {}
                        None => self.contender.owed.push((lock, command)),
                    }
                }
                Action::Inspect(lock) => {
                    let consistency = self.draw_consistency();
                    self.ask(lock.place, &Call::new(&Inspect), consistency, None, shared);
                }
                Action::FencedPut(token) => {
                    let operation = self.draw_put(shared.settings);
                    self.call_map(&Fenced { token, operation }, shared);
                }
            }
        }
    }

    fn use_map(&mut self, shared: &mut Shared<'_>) {
        for _ in 0..=self.random.below(shared.settings.burst) {
            if self.random.chance(0.35) {
                let consistency = self.draw_consistency();
                let query = self.draw_query(shared.settings);
                self.ask(Place::Map, &query, consistency, self.deadline(shared.settings), shared);
            } else {
                let write = self.draw_write(shared.settings);
                let Some(command) = self.command(Place::Map, Purpose::Other, &write) else { return };
                self.submit(command, Waiting::Limited, shared);
            }
        }
    }

    fn draw_consistency(&mut self) -> Consistency {
        match self.random.below(4) {
            0 => Consistency::Causal,
            1 => Consistency::Sequential,
            _ => Consistency::Linearizable,
        }
    }

    /// Draws a key and a value. Each value begins with a tag of its own, so that no two are equal.
    fn draw_put(&mut self, settings: &Settings) -> op::Put {
        let key = key_bytes(self.random.below(settings.keys));
        self.tag += 1;
        let mut value = self.tag.to_be_bytes().to_vec();
        value.resize(8 + self.random.below(settings.value_bytes) as usize, 0);
        op::Put { key, value: value.into() }
    }

    /// Draws a write. One in forty can't be decoded.
    fn draw_write(&mut self, settings: &Settings) -> Call {
        let op::Put { key, value } = self.draw_put(settings);
        // A version that the entry may have.
        let version = Index(self.session.observed.0.saturating_sub(self.random.below(8)));
        match self.random.below(40) {
            0..=15 => Call::new(&op::Put { key, value }),
            16..=21 => Call::new(&op::PutIfAbsent { key, value }),
            22..=25 => Call::new(&op::Replace { key, value }),
            26..=31 => Call::new(&op::ReplaceIf { key, version, value }),
            32..=35 => Call::new(&op::Remove { key }),
            36 | 37 => Call::new(&op::RemoveIf { key, version }),
            38 => Call::new(&op::Clear),
            _ => Call::undecodable(&mut self.random),
        }
    }

    fn draw_query(&mut self, settings: &Settings) -> Call {
        let key = key_bytes(self.random.below(settings.keys));
        match self.random.below(10) {
            0..=5 => Call::new(&op::Get { key }),
            6 | 7 => Call::new(&op::ContainsKey { key }),
            8 => Call::new(&op::Len),
            _ => Call::new(&op::Entries { after: None }),
        }
    }

    fn deadline(&self, settings: &Settings) -> Option<LocalTime> {
        settings.patience.map(|patience| self.shown.now() + Duration::from_micros(patience))
    }

    /// Encodes a call of a resource. Returns `None` if the resource is not open.
    fn command(&self, place: Place, purpose: Purpose, call: &Call) -> Option<Command> {
        let handle = *self.session.handles.get(&place)?;
        Some(Command { purpose, to: Some(handle), body: call.encode(handle.instance) })
    }

    /// Submits a command of the map without a timeout.
    pub(crate) fn call_map(&mut self, call: &impl Operation, shared: &mut Shared<'_>) -> Option<Sequence> {
        self.submit(self.command(Place::Map, Purpose::Other, &Call::new(call))?, Waiting::Forever, shared)
    }

    /// Submits a command. Returns its sequence number, or `None` if the session refuses it.
    fn submit(&mut self, command: Command, waiting: Waiting, shared: &mut Shared<'_>) -> Option<Sequence> {
        let now = self.shown.now();
        let body = command.body.clone();
        let taken = self.core.as_ref()?.with(|core| match waiting {
            Waiting::Forever => core.submit(now, body, None),
            Waiting::Limited => core.submit(now, body, self.deadline(shared.settings)),
            Waiting::Detached => core.submit_detached(now, body),
        });
        shared.coverage.count(Situation::WindowFull, u64::from(taken == Err(NotDone::Busy)));
        taken.ok().inspect(|sequence| self.session.submitted(*sequence, command, shared.model))
    }

    /// Starts a query. Returns its number, or `None` if the session refuses it.
    pub(crate) fn ask(
        &mut self,
        place: Place,
        query: &Call,
        consistency: Consistency,
        deadline: Option<LocalTime>,
        shared: &mut Shared<'_>,
    ) -> Option<u64> {
        let now = self.shown.now();
        let query = query.encode(self.session.handles.get(&place)?.instance);
        let number =
            self.core.as_ref()?.with(|core| core.query(now, query.clone(), consistency, deadline)).ok()?;
        let completed = *shared.completed;
        let after = self.session.last_submitted;
        self.session.queries.insert(number, Asked { place, query, consistency, completed, after });
        Some(number)
    }
}

//! Generates and submits the requests of a client's simulated users, which open resources and send commands
//! and queries.

use std::time::Duration;

use atomix_collections::map::When;
use atomix_protocol::client::Consistency;
use atomix_protocol::{Index, LocalTime, Sequence};
use atomix_session::core::Core;
use atomix_session::{Clock, NotDone};
use bytes::Bytes;

use crate::sim::nodes::client::{Client, ClientContext, ClientSession, PendingQuery};
use crate::sim::run::coverage::Situation;
use crate::sim::run::settings::Settings;
use crate::sim::workload::contender::{Action, Lock};
use crate::sim::workload::kinds::MapWrite;
use crate::sim::workload::operation::{Call, Command, LockCommand, Purpose, SharedResource};
use crate::sim::workload::watcher::Watcher;

/// Limit of operations in progress. More load than the cluster can handle shows nothing new.
const OUTSTANDING: usize = 40;

/// How a user waits for a command.
#[derive(Clone, Copy)]
enum WaitMode {
    Forever,
    /// Until the run's timeout of operations.
    Limited,
    /// Not at all, as in the `Drop` of a guard.
    Detached,
}

impl Client {
    /// Lets the users begin new operations.
    pub(crate) fn act(&mut self, context: &mut ClientContext<'_>) {
        let ClientSession { handles, commands, last_submitted, id, .. } = &self.session;
        // Abandoned commands count too, until they are in the log.
        let uncommitted = self.record(context.model).map_or(0, |record| last_submitted.since(record.last()));
        let is_loaded = self.outstanding().max(uncommitted as usize) >= OUTSTANDING;
        if !self.active || is_loaded || id.is_none() || self.is_over() {
            return;
        }
        let wanted = self.places(context.settings);
        let has_map = handles.contains_key(&SharedResource::Map);
        let opens = |place| commands.values().any(|sent| sent.command.purpose == Purpose::Open(place));
        if let Some(place) = wanted.iter().find(|place| !handles.contains_key(place) && !opens(**place)) {
            self.submit(place.open(context.settings.kinds()), WaitMode::Forever, context);
        } else if context.faults_on && self.random.chance(context.settings.demand.deletes) {
            let Some(place) = self.random.pick(&wanted) else { return };
            let delete = place.delete(self.random.chance(0.5));
            self.submit(delete, WaitMode::Forever, context);
        } else {
            if self.role.watches && has_map {
                self.change_watches(context);
            }
            if self.role.contends {
                self.contend(context);
            }
            if self.role.writes && has_map {
                self.use_map(context);
            }
        }
    }

    /// Sometimes begins or ends a watch.
    fn change_watches(&mut self, context: &mut ClientContext<'_>) {
        let Watcher { random, watches, .. } = &mut self.watcher;
        if watches.len() < 2 && random.chance(if watches.is_empty() { 0.6 } else { 0.05 }) {
            let all = random.chance(0.6);
            let key = context.settings.kinds().key(random.below(context.settings.keys));
            self.watch((!all).then_some(key), context);
        } else if random.chance(0.03)
            && let Some(watch) = watches.pop()
        {
            self.call_map(&context.settings.kinds().unwatch(watch), context);
        }
    }

    /// Registers a watch of one key, or of all. Returns `None` if the session refuses it.
    fn watch(&mut self, key: Option<Bytes>, context: &mut ClientContext<'_>) -> Option<Sequence> {
        let command =
            self.command(SharedResource::Map, Purpose::Watch, &context.settings.kinds().watch(key))?;
        self.submit(command, WaitMode::Forever, context).inspect(|watch| self.watcher.watches.push(*watch))
    }

    /// Registers very many watches, as long as the session has room.
    pub(crate) fn register_watches(&mut self, count: usize, context: &mut ClientContext<'_>) {
        if self.role.watches && self.session.handles.contains_key(&SharedResource::Map) {
            for _ in 0..count {
                let key = context.settings.kinds().key(self.random.below(context.settings.keys));
                let Some(_) = self.watch(Some(key), context) else { return };
            }
        }
    }

    /// Writes to the map, as long as the session has room.
    pub(crate) fn flood(&mut self, count: u64, context: &mut ClientContext<'_>) {
        for _ in 0..count {
            let (key, value) = self.draw_put(context.settings);
            let Some(_) = self.call_map(&context.settings.kinds().put(key, value), context) else { return };
        }
    }

    fn contend(&mut self, context: &mut ClientContext<'_>) {
        let Some(valid_until) = self.ask_core(Core::valid_until) else { return };
        let kinds = context.settings.kinds();
        self.contender.let_go(self.shown.now(), valid_until);
        let locks =
            self.session.handles.values().filter(|handle| handle.place != SharedResource::Map).map(Lock::of);
        for action in self.contender.plan(locks, context.settings) {
            match action {
                Action::Command(lock, command) => {
                    let acquires = matches!(command, LockCommand::Acquire(_));
                    let waiting = if acquires { WaitMode::Limited } else { WaitMode::Detached };
                    let encoded = self.command(lock.place, Purpose::Lock(command), &kinds.lock_call(command));
                    match encoded.and_then(|encoded| self.submit(encoded, waiting, context)) {
                        Some(sequence) => self.contender.submitted(lock, sequence, command),
                        None if acquires => {}
                        None => self.contender.owed.push((lock, command)),
                    }
                }
                Action::Inspect(lock) => {
                    let consistency = self.draw_consistency();
                    self.ask(lock.place, &kinds.inspect(), consistency, None, context);
                }
                Action::FencedPut(token) => {
                    let (key, value) = self.draw_put(context.settings);
                    self.call_map(&kinds.fenced_put(token, key, value), context);
                }
            }
        }
    }

    fn use_map(&mut self, context: &mut ClientContext<'_>) {
        for _ in 0..=self.random.below(context.settings.burst) {
            if self.random.chance(0.35) {
                let consistency = self.draw_consistency();
                let query = self.draw_query(context.settings);
                self.ask(SharedResource::Map, &query, consistency, self.deadline(context.settings), context);
            } else {
                let write = self.draw_write(context.settings);
                let Some(command) = self.command(SharedResource::Map, Purpose::Other, &write) else { return };
                self.submit(command, WaitMode::Limited, context);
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
    fn draw_put(&mut self, settings: &Settings) -> (Bytes, Bytes) {
        let key = settings.kinds().key(self.random.below(settings.keys));
        self.tag += 1;
        let mut value = self.tag.to_be_bytes().to_vec();
        value.resize(8 + self.random.below(settings.value_bytes) as usize, 0);
        (key, settings.kinds().value(value.into()))
    }

    /// Draws a write. One in forty can't be decoded.
    fn draw_write(&mut self, settings: &Settings) -> Call {
        let (key, value) = self.draw_put(settings);
        // A version that the entry may have.
        let version = Index(self.session.observed.0.saturating_sub(self.random.below(8)));
        let (value, when) = match self.random.below(40) {
            0..=15 => (Some(value), When::Always),
            16..=21 => (Some(value), When::Absent),
            22..=25 => (Some(value), When::Present),
            26..=31 => (Some(value), When::Version(version)),
            32..=35 => (None, When::Always),
            36 | 37 => (None, When::Version(version)),
            38 => return settings.kinds().clear(),
            _ => return Call::undecodable(&mut self.random),
        };
        settings.kinds().write(MapWrite { key, value, when })
    }

    fn draw_query(&mut self, settings: &Settings) -> Call {
        let kinds = settings.kinds();
        let key = kinds.key(self.random.below(settings.keys));
        match self.random.below(10) {
            0..=5 => kinds.get(key),
            6 | 7 => kinds.contains(key),
            8 => kinds.size(),
            _ => kinds.entries(),
        }
    }

    fn deadline(&self, settings: &Settings) -> Option<LocalTime> {
        settings.patience.map(|patience| self.shown.now() + Duration::from_micros(patience))
    }

    /// Encodes a call of a resource. Returns `None` if the resource is not open.
    fn command(&self, place: SharedResource, purpose: Purpose, call: &Call) -> Option<Command> {
        let handle = *self.session.handles.get(&place)?;
        Some(Command { purpose, to: Some(handle), body: call.encode(handle.instance) })
    }

    /// Submits a command of the map without a timeout.
    pub(crate) fn call_map(&mut self, call: &Call, context: &mut ClientContext<'_>) -> Option<Sequence> {
        self.submit(self.command(SharedResource::Map, Purpose::Other, call)?, WaitMode::Forever, context)
    }

    /// Submits an encoded command without a timeout. Only the checks read its outcome.
    pub(crate) fn submit_bytes(&mut self, body: Bytes, context: &mut ClientContext<'_>) -> Option<Sequence> {
        self.submit(Command { purpose: Purpose::Other, to: None, body }, WaitMode::Forever, context)
    }

    /// Submits a command. Returns its sequence number, or `None` if the session refuses it.
    fn submit(
        &mut self,
        command: Command,
        waiting: WaitMode,
        context: &mut ClientContext<'_>,
    ) -> Option<Sequence> {
        let now = self.shown.now();
        let body = command.body.clone();
        let taken = self.core.as_ref()?.with(|core| match waiting {
            WaitMode::Forever => core.submit(now, body, None),
            WaitMode::Limited => core.submit(now, body, self.deadline(context.settings)),
            WaitMode::Detached => core.submit_detached(now, body),
        });
        context.coverage.count(Situation::WindowFull, u64::from(taken == Err(NotDone::Busy)));
        taken.ok().inspect(|sequence| self.session.submitted(*sequence, command, context.model))
    }

    /// Starts a query. Returns its number, or `None` if the session refuses it.
    pub(crate) fn ask(
        &mut self,
        place: SharedResource,
        query: &Call,
        consistency: Consistency,
        deadline: Option<LocalTime>,
        context: &mut ClientContext<'_>,
    ) -> Option<u64> {
        let now = self.shown.now();
        let query = query.encode(self.session.handles.get(&place)?.instance);
        let number =
            self.core.as_ref()?.with(|core| core.query(now, query.clone(), consistency, deadline)).ok()?;
        let completed = *context.completed;
        let after = self.session.last_submitted;
        let is_ordered = deadline.is_some() || context.settings.patience.is_none();
        self.session
            .queries
            .insert(number, PendingQuery { place, query, consistency, completed, after, is_ordered });
        Some(number)
    }
}

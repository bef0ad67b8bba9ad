//! Lends the replicated state to one call at a time, and passes each result to the engine's parts (W1).

use core::time::Duration;
use std::collections::VecDeque;

use atomix_protocol::client::EndReason;
use atomix_protocol::oversize::ReplyTooLarge;
use atomix_protocol::session::SessionEntry;
use atomix_protocol::{Entry, EntryKind, EntryNumber, Index, LinkId, LocalTime};
use atomix_session::table::Effect;

use super::Engine;
use crate::calls::scheduler::{CallScheduler, Source};
use crate::calls::watch::{self, Caller};
use crate::calls::{Outcome, Returned, StateMachineCall, Work};
use crate::disk::storage::KEPT_SHARE;
use crate::leader::Leader;
use crate::node::lending::HasState;
use crate::output::{Notice, Output};
use crate::reads::answering::Query;
use crate::snapshots::restore::RetiredState;

/// How long the server may spend running calls before it must go back to handling inputs and sending
/// responses.
const SLICE: Duration = Duration::from_millis(2);

/// The running call and the calls that are waiting.
#[derive(Default)]
pub(super) struct Calls {
    /// The committed entries that aren't applied yet. Raft limits their total size.
    pub(super) backlog: VecDeque<Entry>,
    pub(super) scheduler: CallScheduler,
    /// The call that currently has the replicated state.
    running: Option<Running>,
    /// The query that the running call answers, unless its client has been told that the query is hung.
    query: Option<Query>,
    /// The start time for measuring the duration of the current or next call.
    since: LocalTime,
    /// The time spent on calls since the last [`Engine::drain`].
    pub(super) slice: Duration,
    /// The index of the last applied entry, if `report_applied` hasn't reported it yet.
    unreported: Option<Index>,
    /// An empty buffer that is reused for the effects of each entry.
    effects: Vec<Effect>,
}

enum Running {
    /// An entry and its number.
    Entry(Entry, EntryNumber),
    Query(Caller),
}

impl Running {
    fn caller(&self, leader: Option<&Leader>) -> Caller {
        let (entry, number) = match self {
            Running::Query(caller) => return *caller,
            Running::Entry(entry, number) => (entry, *number),
        };
        let session = match SessionEntry::decode(&entry.payload) {
            Ok(SessionEntry::Command(header, _)) if entry.kind == EntryKind::Session => Some(header.session),
            _ => None,
        };
        let link = leader.zip(session).and_then(|(leader, session)| leader.link_of(session));
        Caller { index: number, session, link }
    }
}

impl Engine {
    /// Lends the replicated state to the next call. Returns `None` if no call is waiting, or if the server
    /// should send and receive frames first.
    ///
    /// The driver must run the call and pass the result to [`Engine::finish_call`]. It may keep running the
    /// event loop in the meantime. The engine then continues to take part in consensus and to confirm
    /// keep-alives, and postpones anything that needs the state.
    pub fn next_call(&mut self, clock: &dyn Fn() -> LocalTime) -> Option<StateMachineCall> {
        if self.calls.slice.is_zero() {
            self.calls.since = self.node.now;
        }
        if self.leader.as_ref().is_some_and(Leader::delays_calls) {
            return None;
        }
        let state = self.node.has_state()?;
        while !self.node.stopped && self.calls.slice < SLICE {
            self.reads
                .take_ready(|link| self.calls.scheduler.enter(&mut self.node.links, Source::Link(link)));
            let source = self.calls.scheduler.next(&mut self.node.links)?;
            self.node.end_quiet();
            let work = match source {
                Source::Log => self.next_entry(state),
                Source::Link(link) => self.next_query(state, link, clock),
            };
            if let Some(work) = work {
                self.node.call_watch.begin(self.calls.since);
                return Some(StateMachineCall { state: self.node.lend(state), work });
            }
        }
        None
    }

    /// Takes the replicated state back from a finished call, and handles the call's result.
    pub fn finish_call(&mut self, clock: &dyn Fn() -> LocalTime, Returned { state, outcome }: Returned) {
        let state = self.node.take_back(state);
        let took = self.count_time(clock());
        let running = self.calls.running.take().expect("only a call that was lent can return");
        watch::on_return(&mut self.node, took, || running.caller(None));
        if self.node.stopped {
            return;
        }
        match (running, outcome) {
            (Running::Entry(entry, _), Outcome::Applied(effects)) => {
                self.on_applied(state, entry.id.index, effects, took, clock)
            }
            (Running::Query(_), Outcome::Answered(body)) if let Some(query) = self.calls.query.take() => {
                let body = ReplyTooLarge::limit(body, self.node.options.reply_bytes);
                query.answer(&mut self.node, body);
            }
            _ => {}
        }
        self.resume(state);
    }

    /// Runs calls on the current thread until [`Engine::next_call`] returns `None`.
    pub fn run_calls(&mut self, clock: &dyn Fn() -> LocalTime) {
        while let Some(call) = self.next_call(clock) {
            let returned = call.run();
            self.finish_call(clock, returned);
        }
    }

    /// Returns whether calls or events may be left over from the last event loop iteration. If so, the driver
    /// must start the next iteration without waiting.
    #[must_use]
    pub fn has_work(&self) -> bool {
        let is_due = !self.calls.scheduler.is_idle()
            || self.reads.has_ready()
            || self.leader.as_ref().is_some_and(Leader::has_unsent);
        is_due && !self.node.stopped && !self.node.is_lent()
    }

    /// Returns whether the session table and the state machine are currently lent to a call.
    #[must_use]
    pub fn is_lent(&self) -> bool {
        self.node.is_lent()
    }

    /// Charges the time since the previous measurement to the current quantum, and returns that time.
    fn count_time(&mut self, now: LocalTime) -> Duration {
        self.node.now = self.node.now.max(now);
        let took = self.node.now.since(core::mem::replace(&mut self.calls.since, self.node.now));
        self.calls.scheduler.charge(took);
        self.calls.slice += took;
        took
    }

    fn next_entry(&mut self, state: HasState) -> Option<Work> {
        let Some(entry) = self.calls.backlog.pop_front() else {
            self.calls.scheduler.end_quantum(&mut self.node.links);
            self.report_applied();
            return None;
        };
        if self.node.stop_if_unsupported(state, &entry) {
            return None;
        }
        self.calls.running =
            Some(Running::Entry(entry.clone(), self.node.table.get(state).number_of(entry.id.index)));
        Some(Work::Apply(entry, core::mem::take(&mut self.calls.effects)))
    }

    fn next_query(&mut self, state: HasState, link: LinkId, clock: &dyn Fn() -> LocalTime) -> Option<Work> {
        // A query must be checked against the ACL rules of the state that it reads.
        self.report_applied();
        let Some(read) = self.reads.next_ready(&self.node, link) else {
            self.calls.scheduler.end_quantum(&mut self.node.links);
            return None;
        };
        let Some(query) = self.reads.begin(&mut self.node, state, self.leader.as_mut(), read) else {
            // The engine may have responded to the query itself, and that time is charged too.
            self.count_time(clock());
            return None;
        };
        let (session, body) = (query.read.session, query.read.query.clone());
        let caller = Caller { index: self.node.applied_number(), session: Some(session), link: Some(link) };
        self.calls.running = Some(Running::Query(caller));
        self.calls.query = Some(query);
        Some(Work::Answer(session, body))
    }

    /// Handles the effects of an applied entry. Every server applies the entry, but only the leader sends
    /// responses and events to clients.
    fn on_applied(
        &mut self,
        state: HasState,
        index: Index,
        mut effects: Vec<Effect>,
        mut took: Duration,
        clock: &dyn Fn() -> LocalTime,
    ) {
        // Commands never raise a feature version, so the check is needed only for other entries.
        if !matches!(effects.last(), Some(Effect::Reply { .. })) && self.node.stop_if_outdated(state) {
            return;
        }
        if let Some(garbage) = self.node.machine.get_mut(state).after_entry(took) {
            self.node.push(Output::Retire(RetiredState(garbage)));
        }
        if !self.node.table.get(state).interventions().is_empty() {
            crate::reports::interventions::report(&mut self.node, state, index);
        }
        let writer = match effects.last() {
            Some(Effect::Reply { session, kept: false, .. }) => Some(*session),
            _ => None,
        };
        let has_events = effects.len() > 1;
        // Handle the response first, so that the writer doesn't wait while events are sent to many watchers.
        // The leader still sends the writer's own events before the response.
        if let [events @ .., Effect::Reply { atomic: false, .. }] = &effects[..]
            && events.len() > 1
            && events.iter().all(|effect| matches!(effect, Effect::Published { atomic: false, .. }))
        {
            effects.rotate_right(1);
        }
        for effect in effects.drain(..) {
            self.on_effect(state, effect);
        }
        self.calls.effects = effects;
        // Building the frames for many watchers can take longer than the call itself, so that time counts
        // toward the writer's cost too.
        if has_events {
            took += self.count_time(clock());
        }
        if let Some((leader, writer)) = self.leader.as_mut().zip(writer) {
            leader.note_cost(writer, index, took);
        }
        self.checksums.on_applied(&mut self.node, state, self.digests.since);
        self.calls.unreported = Some(index);
    }

    fn on_effect(&mut self, state: HasState, effect: Effect) {
        match effect {
            Effect::Reply { kept: false, .. } => self.node.stats.commands_applied += 1,
            Effect::Ended { session, reason: EndReason::Expired, new: true } => {
                self.node.stats.sessions_expired += 1;
                let client = self.node.table.get(state).client(session).unwrap_or_default();
                self.node.notice(Notice::Expired(session, Box::new(client)));
            }
            _ => {}
        }
        if let Some(leader) = &mut self.leader {
            leader.on_effect(&mut self.node, state, effect);
            self.follow_up();
        }
    }

    /// Tells Raft and the engine's parts which entries were applied.
    ///
    /// This is done once for a batch of entries, but it must happen before the engine uses the state for
    /// anything else.
    pub(super) fn report_applied(&mut self) {
        let Some(state) = self.node.has_state() else {
            return;
        };
        let Some(last) = self.calls.unreported.take() else { return };
        if let Some(raft) = &mut self.node.raft {
            raft.applied(last);
            raft.release_replicated(self.node.options.raft.log_memory_bytes / KEPT_SHARE);
        }
        if let Some(leader) = &mut self.leader {
            leader.applied(&mut self.node, last);
        }
        self.follow_rules();
        self.digests.collect(&mut self.node, state);
        self.follow_state();
    }

    /// Checks whether the running call is slow or hung, and keeps a query's client informed (W2).
    pub(super) fn watch_call(&mut self) {
        let Some(running) = &self.calls.running else { return };
        let has_begun_to_hang = watch::look(&mut self.node, || running.caller(self.leader.as_ref()));
        let is_progress_report_due = self.node.call_watch.is_progress_report_due();
        let query = &mut self.calls.query;
        // Fail a hung query. Otherwise, the client would retry it elsewhere and hang one server after
        // another.
        if let Some(query) = query.take_if(|_| has_begun_to_hang) {
            query.abandon(&mut self.node);
        } else if let Some(query) = query.as_ref().filter(|_| is_progress_report_due) {
            // Send the client a frame to show that this server is still alive. A read-only connection has no
            // keep-alives, so the client would otherwise give up on the server.
            self.node.tell_servers(&[query.read.link]);
        }
    }
}

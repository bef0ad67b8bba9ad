//! Lends the replicated state to one call after the other, and passes their results on (W1).

use core::time::Duration;
use std::collections::VecDeque;

use atomix_protocol::client::EndReason;
use atomix_protocol::oversize::ReplyTooLarge;
use atomix_protocol::session::SessionEntry;
use atomix_protocol::{Entry, EntryKind, Index, LinkId, LocalTime};
use atomix_session::table::Effect;

use super::Engine;
use crate::calls::turns::{CallScheduler, Source};
use crate::calls::watch::{self, Caller};
use crate::calls::{Outcome, Returned, StateMachineCall, Work};
use crate::disk::storage::KEPT_SHARE;
use crate::leader::Leader;
use crate::output::{Notice, Output};
use crate::reads::answering::Query;
use crate::snapshots::restore::RetiredState;

/// After calls of this time, the server takes inputs and sends replies again.
const SLICE: Duration = Duration::from_millis(2);

/// The calls that are due.
#[derive(Default)]
pub(super) struct Calls {
    /// Committed entries that are not applied yet. Consensus limits their bytes.
    pub(super) backlog: VecDeque<Entry>,
    pub(super) scheduler: CallScheduler,
    /// The call that has the state.
    running: Option<Running>,
    /// When the last call began or returned.
    since: LocalTime,
    /// Time of the calls since the last [`Engine::drain`].
    pub(super) slice: Duration,
    /// The last applied entry, if the other parts have not learned of it yet.
    unreported: Option<Index>,
    /// An empty list for the effects of the next entry.
    effects: Vec<Effect>,
}

enum Running {
    Entry(Entry),
    /// `None` after the client has learned that the query hangs.
    Query(Caller, Option<Query>),
}

impl Running {
    fn caller(&self, leader: Option<&Leader>) -> Caller {
        let entry = match self {
            Running::Query(caller, _) => return *caller,
            Running::Entry(entry) => entry,
        };
        let session = match SessionEntry::decode(&entry.payload) {
            Ok(SessionEntry::Command(header, _)) if entry.kind == EntryKind::Session => Some(header.session),
            _ => None,
        };
        let link = leader.zip(session).and_then(|(leader, session)| leader.link_of(session));
        Caller { index: entry.id.index, session, link }
    }
}

impl Engine {
    /// Lends the state to the next call. Returns `None` if none is due, or if the server should send and
    /// receive first.
    ///
    /// The driver runs the call, and passes the result to [`Engine::finish_call`]. Meanwhile it may go on with
    /// turns. The engine then takes part in consensus and confirms keep-alives. What needs the state waits.
    pub fn next_call(&mut self, clock: &dyn Fn() -> LocalTime) -> Option<StateMachineCall> {
        if self.calls.slice.is_zero() {
            self.calls.since = self.node.now;
        }
        if self.leader.as_ref().is_some_and(Leader::delays_calls) {
            return None;
        }
        while !self.node.stopped && !self.node.is_lent() && self.calls.slice < SLICE {
            self.reads
                .take_ready(|link| self.calls.scheduler.enter(&mut self.node.links, Source::Link(link)));
            let call = match self.calls.scheduler.next(&mut self.node.links)? {
                Source::Log => self.next_entry(),
                Source::Link(link) => self.next_query(link, clock),
            };
            if let Some((running, work)) = call {
                self.calls.running = Some(running);
                self.node.call_watch.begin(self.calls.since);
                return Some(StateMachineCall { state: self.node.lend(), work });
            }
        }
        None
    }

    /// Takes the state back from a call.
    pub fn finish_call(&mut self, clock: &dyn Fn() -> LocalTime, Returned { state, outcome }: Returned) {
        self.node.take_back(state);
        let took = self.count_time(clock());
        let running = self.calls.running.take().expect("only a call that was lent can return");
        watch::on_return(&mut self.node, took, || running.caller(None));
        if self.node.stopped {
            return;
        }
        match (running, outcome) {
            (Running::Entry(entry), Outcome::Applied(effects)) => {
                self.on_applied(entry.id.index, effects, took, clock)
            }
            (Running::Query(_, Some(query)), Outcome::Answered(body)) => {
                let body = ReplyTooLarge::limit(body, self.node.options.reply_bytes);
                query.answer(&mut self.node, body);
            }
            _ => {}
        }
        self.resume();
    }

    /// Runs the calls that are due on this thread, as far as [`Engine::next_call`] gives them out.
    pub fn run_calls(&mut self, clock: &dyn Fn() -> LocalTime) {
        while let Some(call) = self.next_call(clock) {
            let returned = call.run();
            self.finish_call(clock, returned);
        }
    }

    /// Returns whether the last turn may have left calls or events. The driver must then begin the next turn without waiting.
    #[must_use]
    pub fn has_work(&self) -> bool {
        let is_due = !self.calls.scheduler.is_idle()
            || self.reads.has_ready()
            || self.leader.as_ref().is_some_and(Leader::has_unsent);
        is_due && !self.node.stopped && !self.node.is_lent()
    }

    /// Returns whether a call has the session table and the state machine.
    #[must_use]
    pub fn is_lent(&self) -> bool {
        self.node.is_lent()
    }

    /// Charges the time since the last call to the current turn, and returns it.
    fn count_time(&mut self, now: LocalTime) -> Duration {
        self.node.now = self.node.now.max(now);
        let took = self.node.now.since(core::mem::replace(&mut self.calls.since, self.node.now));
        self.calls.scheduler.charge(took);
        self.calls.slice += took;
        took
    }

    fn next_entry(&mut self) -> Option<(Running, Work)> {
        let Some(entry) = self.calls.backlog.pop_front() else {
            self.calls.scheduler.end_quantum(&mut self.node.links);
            self.report_applied();
            return None;
        };
        if self.node.stop_if_unsupported(&entry) {
            return None;
        }
        Some((Running::Entry(entry.clone()), Work::Apply(entry, core::mem::take(&mut self.calls.effects))))
    }

    fn next_query(&mut self, link: LinkId, clock: &dyn Fn() -> LocalTime) -> Option<(Running, Work)> {
        // A query must see the rules of the state that it reads.
        self.report_applied();
        let Some(read) = self.reads.next_ready(&self.node, link) else {
            self.calls.scheduler.end_quantum(&mut self.node.links);
            return None;
        };
        let Some(query) = self.reads.begin(&mut self.node, self.leader.as_mut(), read) else {
            // The engine may have answered the query itself, which takes time too.
            self.count_time(clock());
            return None;
        };
        let (session, body) = (query.read.session, query.read.query.clone());
        let caller = Caller { index: self.node.applied().0, session: Some(session), link: Some(link) };
        Some((Running::Query(caller, Some(query)), Work::Answer(session, body)))
    }

    /// Passes on what an entry has done. Every server applies it, but only a leader has clients to answer.
    fn on_applied(
        &mut self,
        index: Index,
        mut effects: Vec<Effect>,
        mut took: Duration,
        clock: &dyn Fn() -> LocalTime,
    ) {
        // A command raises no level.
        if !matches!(effects.last(), Some(Effect::Reply { .. })) && self.node.stop_if_outdated() {
            return;
        }
        if let Some(garbage) = self.node.machine.after_entry(took) {
            self.node.push(Output::Retire(RetiredState(garbage)));
        }
        if !self.node.table.interventions().is_empty() {
            crate::reports::interventions::report(&mut self.node, index);
        }
        let writer = match effects.last() {
            Some(Effect::Reply { session, kept: false, .. }) => Some(*session),
            _ => None,
        };
        let has_events = effects.len() > 1;
        // A writer need not wait until many watchers are served. Its reply still follows its own events.
        if let [events @ .., Effect::Reply { atomic: false, .. }] = &effects[..]
            && events.len() > 1
            && events.iter().all(|effect| matches!(effect, Effect::Published { atomic: false, .. }))
        {
            effects.rotate_right(1);
        }
        for effect in effects.drain(..) {
            self.on_effect(effect);
        }
        self.calls.effects = effects;
        // The frames for many watchers may cost more than the call, and are the writer's cost too.
        if has_events {
            took += self.count_time(clock());
        }
        if let Some((leader, writer)) = self.leader.as_mut().zip(writer) {
            leader.note_cost(writer, index, took);
        }
        self.checksums.on_applied(&mut self.node, self.digests.since);
        self.calls.unreported = Some(index);
    }

    fn on_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Reply { kept: false, .. } => self.node.stats.commands_applied += 1,
            Effect::Ended { session, reason: EndReason::Expired, new: true } => {
                self.node.stats.sessions_expired += 1;
                let client = self.node.table.client(session).unwrap_or_default();
                self.node.notice(Notice::Expired(session, Box::new(client)));
            }
            _ => {}
        }
        if let Some(leader) = &mut self.leader {
            leader.on_effect(&mut self.node, effect);
            self.follow_up();
        }
    }

    /// Tells consensus and the other parts of the entries that were applied. That happens once for many
    /// entries, but before the engine does anything else with the state.
    pub(super) fn report_applied(&mut self) {
        if self.node.is_lent() {
            return;
        }
        let Some(last) = self.calls.unreported.take() else { return };
        if let Some(raft) = &mut self.node.raft {
            raft.applied(last);
            raft.release_replicated(self.node.options.raft.log_memory_bytes / KEPT_SHARE);
        }
        if let Some(leader) = &mut self.leader {
            leader.applied(&mut self.node, last);
        }
        self.follow_rules();
        self.digests.collect(&mut self.node);
        self.follow_state();
    }

    /// Watches the call that has the state.
    pub(super) fn watch_call(&mut self) {
        let Some(running) = &mut self.calls.running else { return };
        let has_begun_to_hang = watch::look(&mut self.node, || running.caller(self.leader.as_ref()));
        let is_progress_report_due = self.node.call_watch.is_progress_report_due();
        let Running::Query(_, query) = running else { return };
        // The client would repeat the query at another server, and so stop one after the other.
        if let Some(query) = query.take_if(|_| has_begun_to_hang) {
            query.abandon(&mut self.node);
        } else if let Some(query) = query.as_ref().filter(|_| is_progress_report_due) {
            // A link that only reads has no keep-alives, and its client leaves it if it is silent.
            self.node.tell_servers(&[query.read.link]);
        }
    }
}

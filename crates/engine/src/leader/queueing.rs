//! Queues commands at the leader until they can be logged (W3).
//!
//! A command is queued while a state machine call is running, or while its session already has enough work in
//! the log. Entries are applied in order, so one session's expensive commands would delay everyone else's.
//! The leader therefore allows each session only a few milliseconds of unapplied work. The same limit applies
//! to each operation of a custom resource, because a crowd of sessions could fill the log with one call each.
//!
//! A command's *cost* is the time that it takes to apply. The leader estimates it from the session's recent
//! commands and from recent calls to the same operation, and uses the higher estimate. A session that is new
//! or was idle has no recent commands, so it gets a cautious estimate, called a *slow start*.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use atomix_protocol::client::{ClientResponse, NotLogged};
use atomix_protocol::session::CommandHeader;
use atomix_protocol::{Index, LocalTime, SessionId};
use bytes::Bytes;

use super::Leader;
use crate::admission::conditions::Conditions;
use crate::admission::limits;
use crate::node::Node;
use crate::node::lending::HasState;

/// The maximum estimated time to apply the unapplied commands of one session, or of one timed operation. If the
/// state machine is otherwise idle, the limit is extended by the time that two commits take.
const WORK_AHEAD: Duration = Duration::from_millis(10);
/// The assumed cost of a timed operation that this leader hasn't measured yet.
const UNKNOWN_COST: Duration = Duration::from_millis(4);
/// The minimum cost assumed for the commands of a session that is new or was idle. The first applied commands
/// correct the estimate, so a burst of cheap commands is delayed by only one commit.
const START_COST: Duration = Duration::from_micros(500);
/// If a session sends no commands for this long, its cost estimate is raised to at least `START_COST` again.
const IDLE: Duration = Duration::from_secs(1);
/// The size at which a command for built-in resources is decoded, in case it is a transaction worth timing.
const LARGE_BYTES: usize = 4 << 10;
/// The weight of the previous estimate in the moving average. The latest measurement has a weight of one.
const SMOOTHING: u128 = 3;
/// The memory that a queued command uses in addition to its payload.
const COMMAND_OVERHEAD: usize = 160;

/// The state machine's identifier for a *timed operation*, whose cost is tracked separately. These are the
/// operations of custom resources, and transactions grouped by size.
type Operation = (&'static str, u16);

/// A client's command, or a skip if `body` is `None`.
#[derive(Debug)]
pub(super) struct Command {
    pub(super) header: CommandHeader,
    pub(super) body: Option<Bytes>,
    /// The encoded log entry, which contains the header and the body.
    pub(super) payload: Bytes,
}

impl Command {
    fn size(&self) -> usize {
        self.payload.len() + COMMAND_OVERHEAD
    }
}

/// The queued commands of one session. All of them arrived on the session's current connection.
#[derive(Debug, Default)]
pub(super) struct CommandQueue {
    commands: VecDeque<Command>,
    bytes: usize,
    /// The moving average of the cost of the session's commands.
    cost: Duration,
    /// The timed operation of the first queued command, cached because decoding a transaction is expensive.
    first_operation: Option<Operation>,
    /// When the session's last command arrived.
    used: Option<LocalTime>,
}

/// The queueing state and cost estimates that all sessions share.
#[derive(Debug, Default)]
pub(super) struct Queueing {
    /// The sessions that have queued commands, each with its place in line. A session goes to the back of the
    /// line when one of its commands is logged, so sessions that wait for the same operation take turns.
    sessions: BTreeMap<SessionId, u64>,
    last_place: u64,
    /// Invariant: equals the sum of [`CommandQueue::bytes`] over all sessions.
    bytes: usize,
    /// The moving average of the cost of each timed operation.
    costs: BTreeMap<Operation, Duration>,
    /// The unapplied entries that contain timed operations.
    logged: VecDeque<(Index, Operation)>,
    /// Invariant: the number of entries in `logged` for each operation.
    unapplied: BTreeMap<Operation, u64>,
    /// The entry that is being used to measure the commit time, and when it was proposed.
    sample: Option<(Index, LocalTime)>,
    /// How long the last measured commit took. If the state machine had other work when that commit
    /// completed, the previous value is halved instead.
    commit_time: Duration,
}

fn smoothed(typical: Duration, latest: Duration) -> Duration {
    // This runs for every command, and integer arithmetic is several times faster than `Duration`'s.
    let nanos = (typical.as_nanos() * SMOOTHING + latest.as_nanos()) / (SMOOTHING + 1);
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

fn timed_operation(node: &Node, state: HasState, command: &Command) -> Option<Operation> {
    // Most commands are small and for built-in resources, so avoid decoding them.
    let body =
        command.body.as_ref().filter(|body| body.len() >= LARGE_BYTES || node.levels.has_own_kinds())?;
    node.machine.get(state).timed_operation(command.header.session, body)
}

impl Queueing {
    /// Returns whether the unapplied work of the session and of the operation is small enough to log this command
    /// now. `typical` is the session's average cost per command.
    fn has_room(
        &self,
        node: &Node,
        state: HasState,
        header: CommandHeader,
        typical: Duration,
        operation: Option<Operation>,
    ) -> bool {
        let of_operation = operation.map(|it| self.costs.get(&it).copied().unwrap_or(UNKNOWN_COST));
        let of_operation = of_operation.unwrap_or_default();
        let max = WORK_AHEAD.as_nanos() + self.commit_time.as_nanos() * 2;
        let calls = operation.and_then(|it| self.unapplied.get(&it)).copied().unwrap_or(0);
        if of_operation.as_nanos().saturating_mul(calls.into()) > max {
            return false;
        }
        let cost = typical.max(of_operation).as_nanos();
        let fits = |ahead: u64| cost.saturating_mul(ahead.into()) <= max;
        // Usually, even the maximum number of commands in flight would fit. Checking that first saves a
        // lookup in the session table.
        fits(node.options.window)
            || node
                .table
                .get(state)
                .session(header.session)
                .is_none_or(|info| fits(header.sequence.0.saturating_sub(info.last_sequence.next().0)))
    }

    /// Puts a session at the back of the line, unless it is already in line.
    fn line_up(&mut self, session: SessionId) {
        self.last_place += 1;
        self.sessions.entry(session).or_insert(self.last_place);
    }

    /// Removes and returns the oldest entry of `logged`, if it is no later than the index `applied`.
    fn pop_applied(&mut self, applied: Index) -> Option<(Index, Operation)> {
        let (index, operation) = self.logged.pop_front_if(|(index, _)| *index <= applied)?;
        self.unapplied.entry(operation).and_modify(|calls| *calls -= 1);
        Some((index, operation))
    }
}

impl Leader {
    pub(super) fn log_or_queue(&mut self, node: &mut Node, conditions: &Conditions, command: Command) {
        let session = command.header.session;
        let Some(queue) = self.attachments.get_mut(&session).map(|attachment| &mut attachment.queue) else {
            return;
        };
        if queue.used.replace(node.now).is_none_or(|used| node.now.since(used) >= IDLE) {
            queue.cost = queue.cost.max(START_COST);
        }
        if queue.commands.is_empty()
            && let Some(state) = node.has_state()
        {
            let operation = timed_operation(node, state, &command);
            if self.queueing.has_room(node, state, command.header, queue.cost, operation) {
                return self.log_timed(node, state, conditions, command, operation);
            }
        }
        let size = command.size();
        if !limits::has_share(queue.bytes, self.queueing.bytes + size, node.options.queued_command_bytes) {
            node.stats.not_logged += 1;
            let sequence = command.header.sequence;
            return node
                .respond(conditions.link, ClientResponse::NotLogged { sequence, reason: NotLogged::Busy });
        }
        node.stats.commands_queued += 1;
        queue.bytes += size;
        queue.commands.push_back(command);
        self.queueing.bytes += size;
        self.queueing.line_up(session);
        // If the command follows a gap, no entry may be in flight that would make the leader look at it again.
        node.end_quiet();
    }

    /// Logs as many queued commands as each session's limit allows.
    pub(super) fn log_queued(&mut self, node: &mut Node, state: HasState) {
        // An entry has no measured cost if its session ended first, but it must not hold up its operation.
        while self.queueing.pop_applied(node.table.get(state).applied().0).is_some() {}
        let mut line =
            Vec::from_iter(self.queueing.sessions.iter().map(|(session, place)| (*place, *session)));
        line.sort_unstable();
        for (_, session) in line {
            if self.log_queue(node, state, session, false) {
                self.queueing.sessions.remove(&session);
            } else {
                self.queueing.line_up(session);
            }
        }
    }

    /// Logs a session's queued commands up to its limit, or all of them if `is_closing`. Returns `false` if
    /// some commands have to keep waiting.
    pub(super) fn log_queue(
        &mut self,
        node: &mut Node,
        state: HasState,
        session: SessionId,
        is_closing: bool,
    ) -> bool {
        while let Some(attachment) = self.attachments.get_mut(&session)
            && let Some(id) = attachment.link.filter(|id| node.links.client(*id).is_some())
            && let Some(first) = attachment.queue.commands.front()
        {
            let operation =
                attachment.queue.first_operation.take().or_else(|| timed_operation(node, state, first));
            // Make a command wait only if it is the next in sequence. A command that follows a gap needs a
            // response now, because it would still exceed the limit after the whole log was applied.
            let is_next = first.header.sequence == attachment.logged.next();
            let queue = &mut attachment.queue;
            if is_next
                && !is_closing
                && !self.queueing.has_room(node, state, queue.commands[0].header, queue.cost, operation)
            {
                queue.first_operation = operation;
                return false;
            }
            let Some(command) = queue.commands.pop_front() else { break };
            queue.bytes -= command.size();
            self.queueing.bytes -= command.size();
            // The session has had its turn.
            self.queueing.sessions.remove(&session);
            self.log_timed(node, state, &Conditions::of(node, id), command, operation);
        }
        true
    }

    /// Discards a session's queued commands when it loses its connection. The client will resend them.
    pub(super) fn drop_queue(&mut self, session: SessionId) {
        if let Some(attachment) = self.attachments.get_mut(&session) {
            attachment.queue.commands = VecDeque::new();
            attachment.queue.first_operation = None;
            self.queueing.bytes -= core::mem::take(&mut attachment.queue.bytes);
        }
    }

    fn log_timed(
        &mut self,
        node: &mut Node,
        state: HasState,
        conditions: &Conditions,
        command: Command,
        operation: Option<Operation>,
    ) {
        let last = |node: &Node| node.raft.as_ref().map_or(Index::ZERO, |raft| raft.last().index);
        let before = last(node);
        self.log_or_answer(node, state, conditions, command);
        let index = last(node);
        if index > before {
            self.queueing.sample.get_or_insert((index, node.now));
            if let Some(operation) = operation {
                self.queueing.logged.push_back((index, operation));
                *self.queueing.unapplied.entry(operation).or_default() += 1;
            }
        }
    }

    /// Updates the measured commit time after the entries up to `index` were committed. `was_idle` says
    /// whether the state machine had nothing to do at that point.
    pub(crate) fn on_committed(&mut self, now: LocalTime, index: Index, was_idle: bool) {
        if let Some((_, logged)) = self.queueing.sample.take_if(|(entry, _)| *entry <= index) {
            // On a busy server, allowing a session more work in the log would only delay other clients.
            self.queueing.commit_time =
                if was_idle { now.since(logged) } else { self.queueing.commit_time / 2 };
        }
    }

    /// Updates the cost estimates with the time that the command at `index` took to apply.
    pub(crate) fn note_cost(&mut self, session: SessionId, index: Index, took: Duration) {
        if let Some(attachment) = self.attachments.get_mut(&session) {
            attachment.queue.cost = smoothed(attachment.queue.cost, took);
        }
        while let Some((entry, operation)) = self.queueing.pop_applied(index) {
            if entry == index {
                let cost = self.queueing.costs.entry(operation).or_insert(took);
                *cost = smoothed(*cost, took);
            }
        }
    }
}

//! Commands that wait before the log: for the end of a call, or for their session's turn (W3).
//!
//! Entries are applied in order, so a command waits for all that are in the log before it. The leader therefore
//! logs only a few milliseconds of work for each session. It expects a command to take as long as the session's
//! recent ones, or as the recent calls of the same operation. A session that is new or was idle has no recent
//! commands, and gets a slow start.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use atomix_protocol::client::{ClientResponse, NotLogged};
use atomix_protocol::session::CommandHeader;
use atomix_protocol::{Index, LocalTime, SessionId};
use bytes::Bytes;

use super::Leader;
use crate::admission::conditions::Conditions;
use crate::admission::limits;
use crate::node::Node;

/// Work that a session may have in the log, beside what keeps an idle state machine busy during two commits.
const WORK_AHEAD: Duration = Duration::from_millis(10);
/// Expected time of an operation that this leader has not timed yet.
const UNKNOWN_COST: Duration = Duration::from_millis(4);
/// Least expected time of a command in a slow start. The first answers correct it, so a burst of cheap commands
/// takes one more commit.
const START_COST: Duration = Duration::from_micros(500);
/// Time without a command after which a session gets a slow start again.
const IDLE: Duration = Duration::from_secs(1);
/// Size from which a built-in command may be a transaction that is worth timing.
const LARGE_BYTES: usize = 4 << 10;
/// Weight of the earlier measurements, against one for the latest.
const SMOOTHING: u128 = 3;
/// Maximum memory of the waiting commands of all sessions.
const QUEUED_BYTES: usize = 128 << 20;
/// Memory that a waiting command takes beside its own bytes.
const COMMAND_OVERHEAD: usize = 160;

/// An operation with a typical time of its own, as the state machine names it.
type Operation = (&'static str, u16);

/// A command of a client, or a skip if it has no body.
#[derive(Debug)]
pub(super) struct Command {
    pub(super) header: CommandHeader,
    pub(super) body: Option<Bytes>,
    /// The entry that holds both.
    pub(super) payload: Bytes,
}

impl Command {
    fn size(&self) -> usize {
        self.payload.len() + COMMAND_OVERHEAD
    }
}

/// The waiting commands of one session, which have all come on its current link.
#[derive(Debug, Default)]
pub(super) struct CommandQueue {
    commands: VecDeque<Command>,
    bytes: usize,
    /// Typical time of the session's commands.
    cost: Duration,
    /// The timed operation of the first command, once it is known. Decoding a transaction takes long.
    first_operation: Option<Operation>,
    /// When the last command has arrived.
    used: Option<LocalTime>,
}

/// What a leader knows of the waiting commands of all sessions.
#[derive(Debug, Default)]
pub(super) struct Queueing {
    /// Invariant: has each session whose queue has commands.
    sessions: BTreeSet<SessionId>,
    /// Invariant: the sum of [`CommandQueue::bytes`].
    bytes: usize,
    /// Typical time of each timed operation.
    costs: BTreeMap<Operation, Duration>,
    /// The entries of timed operations that are not applied yet.
    logged: VecDeque<(Index, Operation)>,
    /// An entry whose commit is being timed, and when it was logged.
    sample: Option<(Index, LocalTime)>,
    /// Time that the last such commit has taken. It shrinks while the state machine has enough to do.
    commit_time: Duration,
}

fn smoothed(typical: Duration, latest: Duration) -> Duration {
    // Each command passes here, and the arithmetic of `Duration` costs several times as much.
    let nanos = (typical.as_nanos() * SMOOTHING + latest.as_nanos()) / (SMOOTHING + 1);
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

fn timed_operation(node: &Node, command: &Command) -> Option<Operation> {
    // Most commands are small and built in, and need no decoding here.
    let body =
        command.body.as_ref().filter(|body| body.len() >= LARGE_BYTES || node.levels.has_own_kinds())?;
    node.machine.timed_operation(command.header.session, body)
}

impl Queueing {
    /// Returns whether the work that a session has in the log leaves room for a command.
    fn has_room(
        &self,
        node: &Node,
        header: CommandHeader,
        typical: Duration,
        operation: Option<Operation>,
    ) -> bool {
        let of_operation = operation.map(|it| self.costs.get(&it).copied().unwrap_or(UNKNOWN_COST));
        let cost = typical.max(of_operation.unwrap_or_default()).as_nanos();
        let max = WORK_AHEAD.as_nanos() + self.commit_time.as_nanos() * 2;
        let fits = |ahead: u64| cost.saturating_mul(ahead.into()) <= max;
        // Usually a whole window fits, which saves a search in the table.
        fits(node.options.window)
            || node
                .table
                .session(header.session)
                .is_none_or(|info| fits(header.sequence.0.saturating_sub(info.last_sequence.next().0)))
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
        if queue.commands.is_empty() && !node.is_lent() {
            let operation = timed_operation(node, &command);
            if self.queueing.has_room(node, command.header, queue.cost, operation) {
                return self.log_timed(node, conditions, command, operation);
            }
        }
        let size = command.size();
        if !limits::has_share(queue.bytes, self.queueing.bytes + size, QUEUED_BYTES) {
            node.stats.not_logged += 1;
            let sequence = command.header.sequence;
            return node
                .respond(conditions.link, ClientResponse::NotLogged { sequence, reason: NotLogged::Busy });
        }
        node.stats.commands_queued += 1;
        queue.bytes += size;
        queue.commands.push_back(command);
        self.queueing.bytes += size;
        self.queueing.sessions.insert(session);
    }

    /// Logs the waiting commands that have room now.
    pub(super) fn log_queued(&mut self, node: &mut Node) {
        for session in core::mem::take(&mut self.queueing.sessions) {
            if !self.log_queue(node, session, false) {
                self.queueing.sessions.insert(session);
            }
        }
    }

    /// Logs the waiting commands of a session as far as they have room, or all if it `is_closing`. Returns
    /// whether none is left.
    pub(super) fn log_queue(&mut self, node: &mut Node, session: SessionId, is_closing: bool) -> bool {
        while let Some(attachment) = self.attachments.get_mut(&session)
            && let Some(id) = attachment.link.filter(|id| node.links.client(*id).is_some())
            && let Some(first) = attachment.queue.commands.front()
        {
            let operation = attachment.queue.first_operation.take().or_else(|| timed_operation(node, first));
            // A command behind a gap must get its answer, because no entry will make room for it.
            let is_next = first.header.sequence == attachment.logged.next();
            let queue = &mut attachment.queue;
            if is_next
                && !is_closing
                && !self.queueing.has_room(node, queue.commands[0].header, queue.cost, operation)
            {
                queue.first_operation = operation;
                return false;
            }
            let Some(command) = queue.commands.pop_front() else { break };
            queue.bytes -= command.size();
            self.queueing.bytes -= command.size();
            self.log_timed(node, &Conditions::of(node, id), command, operation);
        }
        true
    }

    /// Drops the waiting commands of a session that has left its link. The client sends them again.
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
        conditions: &Conditions,
        command: Command,
        operation: Option<Operation>,
    ) {
        let last = |node: &Node| node.raft.as_ref().map_or(Index::ZERO, |raft| raft.last().index);
        let before = last(node);
        self.log_or_answer(node, conditions, command);
        let index = last(node);
        if index > before {
            self.queueing.sample.get_or_insert((index, node.now));
            self.queueing.logged.extend(operation.map(|operation| (index, operation)));
        }
    }

    /// Notes that the entries through `index` are committed, and whether the state machine has waited for them.
    pub(crate) fn on_committed(&mut self, now: LocalTime, index: Index, was_idle: bool) {
        if let Some((_, logged)) = self.queueing.sample.take_if(|(entry, _)| *entry <= index) {
            // On a busy server, more work in the log would only delay the other clients.
            self.queueing.commit_time =
                if was_idle { now.since(logged) } else { self.queueing.commit_time / 2 };
        }
    }

    /// Notes the time that the command at `index` has taken.
    pub(crate) fn note_cost(&mut self, session: SessionId, index: Index, took: Duration) {
        if let Some(attachment) = self.attachments.get_mut(&session) {
            attachment.queue.cost = smoothed(attachment.queue.cost, took);
        }
        while let Some((entry, operation)) = self.queueing.logged.pop_front_if(|(entry, _)| *entry <= index) {
            if entry == index {
                let cost = self.queueing.costs.entry(operation).or_insert(took);
                *cost = smoothed(*cost, took);
            }
        }
    }
}

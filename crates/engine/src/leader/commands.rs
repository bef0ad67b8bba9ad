//! Decides which client commands enter the log, and tells clients the results once entries are applied.

use atomix_protocol::client::{ClientResponse, NotLogged};
use atomix_protocol::envelope::Envelope;
use atomix_protocol::limits::{COMMAND_BYTES_MAX, with_headroom};
use atomix_protocol::session::{CommandHeader, SessionEntry};
use atomix_protocol::{EntryNumber, LinkId, Sequence, SessionId, tags};
use atomix_raft::{Refused, Role};
use atomix_session::KindLevel;
use atomix_session::table::{Effect, Lookup};
use atomix_session::{Action, Growth};
use bytes::Bytes;

use super::Leader;
use super::queueing::Command;
use crate::admission::conditions::Conditions;
use crate::admission::quotas::{self, Quota};
use crate::admission::{access, limits, waiting_period};
use crate::disk;
use crate::node::Node;
use crate::node::accounts::Amounts;
use crate::node::lending::HasState;

impl Leader {
    /// Handles a command or skip from a client, along with the acknowledgments in its header. A *skip* is an
    /// empty command that fills a gap in the session's sequence numbers.
    pub(crate) fn command(
        &mut self,
        node: &mut Node,
        conditions: &mut Conditions,
        session: SessionId,
        payload: Bytes,
    ) {
        let (header, body) = match SessionEntry::decode(&payload) {
            Ok(SessionEntry::Command(header, body)) if header.session == session => (header, Some(body)),
            Ok(SessionEntry::Skip(header)) if header.session == session => (header, None),
            _ => {
                return node.refuse_and_close(conditions.link, "not a command of this link's session");
            }
        };
        let acknowledged = (header.acknowledged_event, header.lowest_unanswered);
        if conditions.acknowledged.replace(acknowledged) != Some(acknowledged) {
            self.acknowledge(node, session, header.acknowledged_event, Some(header.lowest_unanswered));
        }
        self.log_or_queue(node, conditions, Command { header, body, payload });
    }

    /// Proposes a new command, or responds to a retry of an applied command with the stored response.
    pub(super) fn log_or_answer(
        &mut self,
        node: &mut Node,
        state: HasState,
        conditions: &Conditions,
        command: Command,
    ) {
        let Command { header, body, payload } = command;
        let session = header.session;
        // If the client is retrying a command that has to be restricted to its permissions (see `confined`),
        // a previous leader may already have logged the restricted form. Record that, because it affects the
        // response.
        if conditions.has_rules
            && let Some(attachment) = self.attachments.get_mut(&session)
            && header.sequence <= attachment.logged
            && body.as_ref().is_some_and(|body| confined(node, conditions.link, body).is_some())
        {
            attachment.confined.insert(header.sequence);
        }
        match node.table.get(state).lookup(session, header.sequence) {
            Lookup::New => self.log_command(node, state, conditions, header, body.as_ref(), payload),
            Lookup::Kept(reply, body, atomic) => {
                self.count_retry(node, state, reply.index);
                self.answer(node, state, session, reply, body, atomic);
            }
            Lookup::NoSession(reason) => {
                node.respond(conditions.link, ClientResponse::Ended { session, reason })
            }
        }
    }

    fn log_command(
        &mut self,
        node: &mut Node,
        state: HasState,
        conditions: &Conditions,
        header: CommandHeader,
        body: Option<&Bytes>,
        payload: Bytes,
    ) {
        let id = conditions.link;
        let body_to_authorize = body.filter(|_| conditions.has_rules);
        if let Some(body) = body_to_authorize
            && self.lower_timeout_for(node, id, header.session, body)
        {
            // The connection was closed. The client will resend the command after it reconnects.
            return;
        }
        let Some(attachment) = self.attachments.get_mut(&header.session) else { return };
        let sequence = header.sequence;
        let expected = attachment.logged.next();
        // Ignore a command that is already in the log, because its response is sent when it is applied. Also
        // ignore all commands after one that was dropped during a leadership transfer.
        if sequence < expected || attachment.dropped {
            return;
        }
        if sequence > expected {
            // An earlier command is missing. Report the gap only once per attempt by the client to resend its
            // commands, rather than for every command that follows the gap.
            let newest = attachment.since_gap.replace(sequence);
            let begins_attempt = newest.is_none_or(|newest| sequence <= newest);
            if begins_attempt {
                node.stats.gaps += 1;
                node.respond(id, ClientResponse::Gap { expected });
            }
            return;
        }
        attachment.since_gap = None;
        let replacement = body_to_authorize.and_then(|body| confined(node, id, body));
        let is_confined = replacement.is_some();
        let payload = match replacement {
            Some(body) => SessionEntry::Command(header, body).encode(),
            None => payload,
        };
        let reason = match admit_command(node, state, conditions, header, body) {
            Err(reason) => reason,
            Ok(amounts) => match node.propose(self.payloads.copy(&payload), None) {
                Ok(index) => {
                    attachment.logged = sequence;
                    if is_confined {
                        attachment.confined.insert(sequence);
                    }
                    if let Some(amounts) = amounts {
                        self.charge(node, id, index, amounts);
                    }
                    return;
                }
                // This server lost its leadership, and is about to redirect all of its clients.
                Err(Refused::NotLeader { .. } | Refused::StaleTerm) => return,
                Err(Refused::HandingOver) => {
                    // The client will resend the command to the next leader. If the transfer fails,
                    // `resume_commands` asks the client to resend it here.
                    self.dropped = true;
                    attachment.dropped = true;
                    return;
                }
                Err(_) => NotLogged::Busy,
            },
        };
        node.stats.not_logged += 1;
        node.respond(id, ClientResponse::NotLogged { sequence, reason });
    }

    /// Handles one effect of an applied entry, by updating the leader's records and notifying the affected
    /// client.
    pub(crate) fn on_effect(&mut self, node: &mut Node, state: HasState, effect: Effect) {
        match effect {
            Effect::Opened { session, client, attempt, timeout, new } => {
                if new {
                    self.liveness.opened(node.now, session, timeout);
                }
                self.on_opened(node, state, client, attempt, Some(session));
            }
            Effect::OpenRefused { client, attempt } => self.on_opened(node, state, client, attempt, None),
            Effect::Published { session, atomic } => self.on_events(node, state, session, atomic),
            Effect::GivenUp { session } => self.on_given_up(node, state, session),
            Effect::Trimmed { .. } => node.stats.acknowledge_entries += 1,
            Effect::Reply { session, header, body, kept, atomic } => {
                if kept {
                    self.count_retry(node, state, header.index);
                }
                self.answer(node, state, session, header, body, atomic);
            }
            Effect::Gap { session, expected } => self.on_gap(node, session, expected),
            Effect::Ended { session, reason, new } => {
                if new {
                    self.forget_session(node, state, session);
                }
                self.on_ended(node, session, reason);
            }
        }
    }

    /// Updates the statistics for a retry that gets the stored response of the entry with this number.
    fn count_retry(&self, node: &mut Node, state: HasState, number: EntryNumber) {
        let index = node.table.get(state).index_of(number);
        let stats = &mut node.stats;
        stats.answered_from_table += 1;
        stats.retries_after_failover += u64::from(index < self.since);
        stats.retries_after_restart += u64::from(index <= stats.recovered_index);
        stats.retries_after_snapshot += u64::from(index <= stats.restored_index);
    }

    /// Asks a client to resend its commands starting at `expected`, because one of them was out of sequence
    /// when it was applied.
    fn on_gap(&mut self, node: &mut Node, session: SessionId, expected: Sequence) {
        let Some(attachment) = self.attachments.get_mut(&session) else { return };
        // The session's later commands in the log won't take effect either, so they must be logged again when
        // the client resends them.
        attachment.logged = expected.previous();
        attachment.since_gap = None;
        if let Some(id) = attachment.link {
            node.stats.gaps += 1;
            node.respond(id, ClientResponse::Gap { expected });
        }
    }

    /// After a leadership transfer fails, asks clients to resend the commands that were dropped during the
    /// transfer.
    pub(crate) fn resume_commands(&mut self, node: &mut Node) {
        let has_failed =
            node.raft.as_ref().is_some_and(|raft| raft.role() == Role::Leader && !raft.is_handing_over());
        if !has_failed || !self.dropped {
            return;
        }
        self.dropped = false;
        for attachment in self.attachments.values_mut().filter(|attachment| attachment.dropped) {
            attachment.dropped = false;
            attachment.since_gap = None;
            if let Some(id) = attachment.link {
                node.stats.resumed_after_hand_over += 1;
                node.respond(id, ClientResponse::Gap { expected: attachment.logged.next() });
            }
        }
    }
}

/// Returns a restricted replacement for a command that is allowed now, but could exceed the client's
/// permissions by the time it is applied (A1).
///
/// For example, a request to open a resource would create that resource if it were deleted in the meantime.
fn confined(node: &Node, id: LinkId, command: &Bytes) -> Option<Bytes> {
    let client = access::name_at(node, id);
    access::rules_for(node, client)?.confine(client, command)
}

/// Decides whether a command may enter the log. `body` is `None` for a skip.
///
/// On success, returns the amounts to charge against the client's limits, if any.
fn admit_command(
    node: &mut Node,
    state: HasState,
    conditions: &Conditions,
    header: CommandHeader,
    body: Option<&Bytes>,
) -> Result<Option<Amounts>, NotLogged> {
    let id = conditions.link;
    if let Some(body) = body {
        if body.len() > node.options.command_bytes && !may_be_large(node, state, header.session, body) {
            return Err(NotLogged::TooLarge);
        }
        if conditions.has_rules && access::authorize(node, id, Action::Command(header.session, body)).is_err()
        {
            return Err(NotLogged::Forbidden);
        }
        if !node.machine.get(state).admits(header.session, body) {
            return Err(NotLogged::Malformed);
        }
        if let Some(reason) = check_kind_levels(node, state, header.session, body) {
            return Err(reason);
        }
        waiting_period::check_wait(node, state, id, header.session, body)?;
        check_space(node, state, conditions, header.session, body)?;
    }
    // The session table stores at most `window` responses per session, and wouldn't apply a command that
    // needs more.
    if header.sequence.since(header.lowest_unanswered) >= node.options.window {
        return Err(NotLogged::Busy);
    }
    let limited = if conditions.has_limits {
        limits::check_command(node, state, id, header.session, body)
    } else {
        Ok(None)
    };
    match limited {
        Ok(amounts) if conditions.is_disk_full => check_reserve(node, header, body).map(|()| amounts),
        Ok(amounts) => Ok(amounts),
        Err(limit) => Err(NotLogged::Limit(limit)),
    }
}

/// Returns whether a command is exempt from this server's own size limit.
fn may_be_large(node: &Node, state: HasState, session: SessionId, command: &Bytes) -> bool {
    command.len() <= with_headroom(COMMAND_BYTES_MAX)
        && node.machine.get(state).may_be_large(session, command)
}

/// Charges a command or skip to the reserved space of a full disk, or rejects it if the budget is used up.
fn check_reserve(node: &mut Node, header: CommandHeader, body: Option<&Bytes>) -> Result<(), NotLogged> {
    if !disk::has_space_for_command(node, header, body.map_or(0, Bytes::len)) {
        node.stats.full_refused += 1;
        return Err(NotLogged::Full);
    }
    Ok(())
}

/// Rejects a command if the disk or the quota has no space for it. Commands that only free space or read are
/// allowed even then (D9).
fn check_space(
    node: &mut Node,
    state: HasState,
    conditions: &Conditions,
    session: SessionId,
    command: &Bytes,
) -> Result<(), NotLogged> {
    let is_full = conditions.is_disk_full;
    let is_backlogged = disk::has_too_much_in_flight(node, command.len());
    if !is_full && !is_backlogged {
        return quotas::check(node, state, conditions.link, session, command);
    }
    let growth = Quota::Bytes.growth(node, state, session, command);
    let passes_when_full = matches!(growth, Growth::Frees | Growth::Reads);
    if is_full && !passes_when_full && !node.machine.get(state).serves_readers(command) {
        node.stats.full_refused += 1;
        return Err(NotLogged::Full);
    }
    quotas::check(node, state, conditions.link, session, command)?;
    let has_data = matches!(growth, Growth::Stores | Growth::Exchanges | Growth::Replaces | Growth::Expiring);
    if is_backlogged && has_data { Err(NotLogged::Busy) } else { Ok(()) }
}

/// Rejects a command that opens a resource whose type isn't enabled. Also rejects an operation that too many
/// servers don't support, because they would stop when they reach it (see `stops_majority`).
fn check_kind_levels(node: &Node, state: HasState, session: SessionId, command: &Bytes) -> Option<NotLogged> {
    if node.levels.own.is_empty() {
        return None;
    }
    let has_no_level = command.first() == Some(&tags::OPEN)
        && matches!(Envelope::decode(command), Ok(Envelope::Open(open)) if node.table.get(state).levels().of(&open.kind) == 0);
    let is_fatal = node.levels.is_mixed()
        && node
            .levels
            .used_by(node.machine.get(state), session, command)
            .any(|used| stops_majority(node, &used));
    (has_no_level || is_fatal).then_some(NotLogged::Level)
}

/// Returns whether an operation is unsafe to log, because a connected server doesn't support it and the
/// servers that do support it aren't a majority.
///
/// A server that was rolled back to a binary without the operation stops when it reaches the entry (M2). That
/// is acceptable as long as a majority keeps running.
fn stops_majority(node: &Node, used: &KindLevel) -> bool {
    let Some(raft) = &node.raft else { return false };
    let has_it = |server| match node.levels.others.get(&server) {
        _ if server == raft.server() => node.levels.known(&used.kind) >= used.level,
        Some(other) => other.of(&used.kind) >= used.level,
        None => false,
    };
    let mut connected = node.levels.others.keys().copied().chain([raft.server()]);
    !connected.all(has_it) && !raft.is_majority(has_it)
}

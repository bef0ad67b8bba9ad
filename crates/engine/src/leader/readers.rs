//! Limits how long a *reader*, a client that can read a resource but not modify it, can delay that resource's
//! writers (A5).
//!
//! A writer may wait until all watchers have acknowledged its events. Three measures keep a reader from
//! making that wait longer than the *reader timeout*:
//!
//! 1. A client that has only read permissions gets a session timeout no longer than the reader timeout.
//! 2. Any other client is told the reader timeout when it becomes a reader of such a resource, and then
//!    relies on its session for only that long. The cluster still uses the timeout in the log, because the
//!    client may have missed the message.
//! 3. The leader abandons a reader's session if it doesn't acknowledge such an event within the reader
//!    timeout. Keep-alives that arrived after the event weren't confirmed, so by then the client no longer
//!    relies on its session.

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};

use atomix_protocol::access::ANONYMOUS;
use atomix_protocol::client::{ClientResponse, EndReason};
use atomix_protocol::session::{Overflow, SessionEntry};
use atomix_protocol::{EntryNumber, LinkId, LocalTime, SessionId};
use atomix_raft::Refused;
use atomix_session::Scope;
use atomix_session::table::{SessionInfo, Table};
use bytes::Bytes;

use super::Leader;
use crate::admission::access;
use crate::node::Node;
use crate::node::lending::HasState;

/// The entry numbers of the events that writers may be waiting for, oldest first, each with the time when the
/// wait started. The times come from the clock for session timeouts, which excludes stalls of this process.
#[derive(Debug, Default)]
pub(super) struct AwaitedEvents(VecDeque<(LocalTime, EntryNumber)>);

impl AwaitedEvents {
    /// Collects the events that sessions still have to acknowledge when a new leader takes over. Each event
    /// gets a full timeout from `now`.
    pub(super) fn inherited(table: &Table, now: LocalTime) -> Self {
        let owed = |session| {
            let first = table.first_atomic(session, EntryNumber::ZERO);
            core::iter::successors(first, move |index| table.first_atomic(session, *index))
        };
        let indexes: BTreeSet<EntryNumber> = table.withheld().flat_map(owed).collect();
        AwaitedEvents(indexes.into_iter().map(|index| (now, index)).collect())
    }
}

fn reader_timeout(node: &Node) -> Duration {
    node.options.reader_session_timeout.max(node.options.session_timeouts.0)
}

fn only_reads(node: &Node, client: &str, scope: Scope<'_>) -> bool {
    access::rules_for(node, client).is_some_and(|rules| rules.only_reads(client, scope))
}

/// Returns the longest session timeout that the client on connection `id` may have.
pub(super) fn max_timeout(node: &Node, id: LinkId) -> Duration {
    let longest = node.options.session_timeouts.1;
    if only_reads(node, access::name_at(node, id), Scope::Cluster) {
        longest.min(reader_timeout(node))
    } else {
        longest
    }
}

/// Tells the client of an abandoned session that the session has expired, ahead of the real expiry. This is
/// done only if the cluster has ACL rules and the session's timeout is longer than the reader timeout.
///
/// Returns whether the client was told and its connection closed. The session keeps its locks until it really
/// expires.
pub(super) fn dismiss(node: &mut Node, state: HasState, id: LinkId, session: SessionId) -> bool {
    let lingers = |info: SessionInfo| info.given_up && info.timeout > reader_timeout(node);
    let is_dismissed = node.rules().is_some() && node.table.get(state).session(session).is_some_and(lingers);
    if is_dismissed {
        node.respond(id, ClientResponse::Ended { session, reason: EndReason::Expired });
        node.close(id);
    }
    is_dismissed
}

/// Forces a client to attach to its session again, so that it learns its new timeout. This is the only way to
/// change the timeout that clients of every release support.
fn reattach(node: &mut Node, id: LinkId) {
    node.respond(id, node.not_leader());
    node.close(id);
}

impl Leader {
    /// Chooses and records the session timeout to report to a client that just attached.
    pub(super) fn grant_timeout(
        &mut self,
        node: &Node,
        id: LinkId,
        session: SessionId,
        info: &SessionInfo,
    ) -> Duration {
        let client = access::name_at(node, id);
        let attachment = self.attachments.entry(session).or_default();
        let is_reader = attachment.opens_to_read || only_reads(node, client, Scope::Session(session));
        attachment.client = Some(client.into());
        attachment.timeout = if is_reader { info.timeout.min(reader_timeout(node)) } else { info.timeout };
        attachment.timeout
    }

    /// Forces a client to attach again if `command` opens a resource that it may only read, and whose writers
    /// may have to wait for it. The client must first learn the shorter timeout that applies to such readers.
    ///
    /// Returns `true` if the connection was closed for this reason. The client then resends the command.
    pub(super) fn lower_timeout_for(
        &mut self,
        node: &mut Node,
        id: LinkId,
        session: SessionId,
        command: &Bytes,
    ) -> bool {
        let Some(attachment) = self.attachments.get_mut(&session) else { return false };
        let is_lowered = attachment.timeout > reader_timeout(node)
            && only_reads(node, access::name_at(node, id), Scope::Opening(command));
        if is_lowered {
            attachment.opens_to_read = true;
            reattach(node, id);
        }
        is_lowered
    }

    /// Forces clients that became readers through an ACL change to attach again, so that they learn the
    /// reader timeout.
    pub(crate) fn lower_timeouts(&self, node: &mut Node) {
        for (session, attachment) in &self.attachments {
            if let Some(id) = attachment.link
                && attachment.timeout > reader_timeout(node)
                && only_reads(node, access::name_at(node, id), Scope::Session(*session))
            {
                reattach(node, id);
            }
        }
    }

    /// Starts the reader timeout for the confirmed events of the entry that was just applied.
    pub(super) fn await_readers(&mut self, node: &Node, state: HasState) {
        let index = node.table.get(state).applied_number();
        // This is called for each session that gets the entry's events, but the entry is recorded only once.
        let is_noted = self.awaited.0.back().is_some_and(|(_, last)| *last == index);
        if !is_noted && let Some(now) = self.liveness.read_clock(node.now) {
            self.awaited.0.push_back((now, index));
        }
    }

    /// Proposes to abandon the sessions of readers that didn't acknowledge an event within the reader
    /// timeout.
    ///
    /// Each event is timed separately, so a reader can't extend the wait by acknowledging events one at a
    /// time.
    pub(super) fn give_up_readers(&mut self, node: &mut Node, state: HasState) -> Result<(), Refused> {
        let Some(now) = self.liveness.read_clock(node.now) else { return Ok(()) };
        if !node.is_established() {
            return Ok(());
        }
        while let Some(&(since, index)) = self.awaited.0.front()
            && since + reader_timeout(node) <= now
        {
            let late: Vec<SessionId> = self.deliveries.holding(node.table.get(state), index).collect();
            for &session in &late {
                if !self.housekeeping.giving_up.contains(&session)
                    && self.owes_as_reader(node, state, session, index)
                {
                    self.propose_in_term(
                        node,
                        &SessionEntry::Overflow(Overflow { session, decided_in: self.term }),
                    )?;
                    self.housekeeping.giving_up.insert(session);
                }
            }
            self.awaited.0.pop_front();
            // Check the remaining sessions again later, because an ACL change may turn their clients into
            // readers.
            if !late.is_empty() {
                self.awaited.0.push_back((now, index));
            }
        }
        Ok(())
    }

    /// Returns whether the session has an event at `index` from a resource that its client can't modify.
    fn owes_as_reader(&self, node: &Node, state: HasState, session: SessionId, index: EntryNumber) -> bool {
        // If the client hasn't attached in this term, use the name under which the session was opened.
        let attached = self.attachments.get(&session).and_then(|attachment| attachment.client.as_deref());
        let principal = node
            .table
            .get(state)
            .session(session)
            .and_then(|info| node.table.get(state).principal(info.client));
        let named = principal.filter(|name| !name.is_empty() && !name.starts_with('@'));
        let client = attached.or(named).unwrap_or(ANONYMOUS);
        let Some((_, event)) = node.table.get(state).events(session, index.previous()).next() else {
            return false;
        };
        event.parts.iter().any(|(instance, _)| only_reads(node, client, Scope::Instance(*instance)))
    }
}

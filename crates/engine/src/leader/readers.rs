//! Clients that may only read a resource must not delay its writers for a time of their own choice (A5).
//!
//! A writer may wait until all watchers have acknowledged its events. Three measures bound that wait for
//! readers:
//!
//! 1. A client without any other right gets at most the timeout of readers for its session.
//! 2. Another client learns that timeout when it becomes a reader of such a resource, and counts on its
//!    session for no longer. The cluster keeps the session for the timeout in the log, because the client may
//!    not have learned of the lower one.
//! 3. The leader gives up a session that has not acknowledged such an event within the timeout of readers.
//!    No keep-alive that arrives after the event is confirmed, so the client no longer counts on its session
//!    by then.

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};

use atomix_protocol::access::ANONYMOUS;
use atomix_protocol::client::{ClientResponse, EndReason};
use atomix_protocol::session::{Overflow, SessionEntry};
use atomix_protocol::{Index, LinkId, LocalTime, SessionId};
use atomix_raft::Refused;
use atomix_session::Scope;
use atomix_session::table::{SessionInfo, Table};
use bytes::Bytes;

use super::Leader;
use crate::admission::access;
use crate::node::Node;

/// Indexes with events that writers may wait for, each with the start of its wait on the clock without
/// stalls. Oldest first.
#[derive(Debug, Default)]
pub(super) struct AwaitedEvents(VecDeque<(LocalTime, Index)>);

impl AwaitedEvents {
    /// Returns what a new leader waits for. Each event gets a full timeout from `now`.
    pub(super) fn inherited(table: &Table, now: LocalTime) -> Self {
        let owed = |session| {
            let first = table.first_atomic(session, Index::ZERO);
            core::iter::successors(first, move |index| table.first_atomic(session, *index))
        };
        let indexes: BTreeSet<Index> = table.withheld().flat_map(owed).collect();
        AwaitedEvents(indexes.into_iter().map(|index| (now, index)).collect())
    }
}

fn reader_timeout(node: &Node) -> Duration {
    node.options.reader_session_timeout.max(node.options.session_timeouts.0)
}

fn only_reads(node: &Node, client: &str, scope: Scope<'_>) -> bool {
    access::rules_for(node, client).is_some_and(|rules| rules.only_reads(client, scope))
}

/// Returns the maximum timeout with which the client at a link may open a session.
pub(super) fn max_timeout(node: &Node, id: LinkId) -> Duration {
    let longest = node.options.session_timeouts.1;
    if only_reads(node, access::name_at(node, id), Scope::Cluster) {
        longest.min(reader_timeout(node))
    } else {
        longest
    }
}

/// Reports the end of a session that was given up, if its client would otherwise wait longer for it than the
/// timeout of readers. Returns whether it did. The session keeps its locks until it expires.
pub(super) fn dismiss(node: &mut Node, id: LinkId, session: SessionId) -> bool {
    let lingers = |info: SessionInfo| info.given_up && info.timeout > reader_timeout(node);
    let is_dismissed = node.rules().is_some() && node.table.session(session).is_some_and(lingers);
    if is_dismissed {
        node.respond(id, ClientResponse::Ended { session, reason: EndReason::Expired });
        node.close(id);
    }
    is_dismissed
}

/// Makes a client attach again. That is the only way to tell clients of all releases another timeout.
fn reattach(node: &mut Node, id: LinkId) {
    node.respond(id, node.not_leader());
    node.close(id);
}

impl Leader {
    /// Returns the timeout to tell a client whose link was just attached.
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

    /// Makes a client learn the timeout of readers before a command opens a resource whose writers may wait
    /// for it. Returns whether the link was closed for that. The client then sends the command again.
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

    /// Makes the clients learn the timeout of readers that have become readers by a change of the rules.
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

    /// Notes that writers may wait for the events of the entry that was just applied.
    pub(super) fn await_readers(&mut self, node: &Node) {
        let (index, _) = node.table.applied();
        // One entry may have events for many sessions.
        let is_noted = self.awaited.0.back().is_some_and(|(_, last)| *last == index);
        if !is_noted && let Some(now) = self.liveness.read_clock(node.now) {
            self.awaited.0.push_back((now, index));
        }
    }

    /// Logs that sessions are given up which owe an acknowledgement as readers for too long. Each event has
    /// its own time, so a reader gains nothing by acknowledging slowly.
    pub(super) fn give_up_readers(&mut self, node: &mut Node) -> Result<(), Refused> {
        let Some(now) = self.liveness.read_clock(node.now) else { return Ok(()) };
        if !node.is_established() {
            return Ok(());
        }
        while let Some(&(since, index)) = self.awaited.0.front()
            && since + reader_timeout(node) <= now
        {
            let late: Vec<SessionId> = self.deliveries.holding(&node.table, index).collect();
            for &session in &late {
                if !self.housekeeping.giving_up.contains(&session)
                    && self.owes_as_reader(node, session, index)
                {
                    self.propose_in_term(
                        node,
                        &SessionEntry::Overflow(Overflow { session, decided_in: self.term }),
                    )?;
                    self.housekeeping.giving_up.insert(session);
                }
            }
            self.awaited.0.pop_front();
            // A change of the rules may turn a late writer into a reader.
            if !late.is_empty() {
                self.awaited.0.push_back((now, index));
            }
        }
        Ok(())
    }

    /// Returns whether a session has an event at this index from a resource that its client can't change.
    fn owes_as_reader(&self, node: &Node, session: SessionId, index: Index) -> bool {
        // Without a link in this term, the name under which the session was opened counts.
        let attached = self.attachments.get(&session).and_then(|attachment| attachment.client.as_deref());
        let principal = node.table.session(session).and_then(|info| node.table.principal(info.client));
        let named = principal.filter(|name| !name.is_empty() && !name.starts_with('@'));
        let client = attached.or(named).unwrap_or(ANONYMOUS);
        let Some((_, event)) = node.table.events(session, index.previous()).next() else { return false };
        event.parts.iter().any(|(instance, _)| only_reads(node, client, Scope::Instance(*instance)))
    }
}

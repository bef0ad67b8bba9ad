//! Tracks who each session's client is and how many requests it sends, so that operators can inspect
//! sessions.
//!
//! A client's *description* consists of its address and what it reports about itself. The leader logs
//! descriptions, but keeps request rates only in memory (S16).

use std::collections::BTreeMap;

use atomix_protocol::introduction::{Description, QueryCount};
use atomix_protocol::overview::ClientInfo;
use atomix_protocol::{EntryNumber, Index, LinkId, LocalTime, SessionId};
use atomix_raft::Refused;

use super::Leader;
use super::housekeeping::TIME_ENTRY_EVERY;
use crate::disk;
use crate::node::Node;
use crate::node::lending::HasState;
use crate::node::traffic::Traffic;

/// The sessions whose client description may not be in the log yet. Each session maps to a log index, and the
/// leader checks the session once that index is applied.
pub(super) type Undescribed = BTreeMap<SessionId, Index>;

/// Builds a description of the client on connection `id`.
fn description(node: &Node, id: LinkId, session: SessionId) -> Option<Description> {
    let address = node.links.link(id)?.origin.host.trim_start_matches('@');
    Some(Description::new(session, address, node.links.client(id)?.introduction.as_deref()))
}

/// Returns whether the leader may log entries that only provide information for operators. These need the
/// `(clients)` feature, and must not use the reserved space of a full disk.
fn may_log(node: &Node, state: HasState) -> bool {
    node.table.get(state).keeps_clients() && !disk::refuses_for_full_disk(node)
}

impl Leader {
    /// Proposes a session's description right after its `Open` entry, so that the two share one disk write.
    pub(super) fn describe_opening(&mut self, node: &mut Node, state: HasState, id: LinkId, opening: Index) {
        let session = SessionId(node.table.get(state).number_of(opening).0);
        // An unapplied skip will give the session another ID. In that case, or if the proposal fails,
        // `describe_clients` tries again later.
        if may_log(node, state)
            && !self.is_skipping(node, state)
            && let Some(description) = description(node, id, session)
            && let Ok(index) = node.propose(description.encode(), None)
        {
            self.housekeeping.undescribed.insert(session, index);
        }
    }

    /// Proposes descriptions for attached sessions that have none. This happens if a session was opened
    /// before an upgrade, or if its description was lost in a leader change (S16).
    pub(super) fn describe_clients(&mut self, node: &mut Node, state: HasState) -> Result<(), Refused> {
        if self.housekeeping.undescribed.is_empty() || !may_log(node, state) {
            return Ok(());
        }
        let (applied, _) = node.table.get(state).applied();
        let due = self.housekeeping.undescribed.iter().filter(|(_, index)| **index <= applied);
        for session in Vec::from_iter(due.map(|(session, _)| *session)) {
            if let Some(description) = self.missing_description(node, state, session) {
                let index = node.propose(description.encode(), None)?;
                self.housekeeping.undescribed.insert(session, index);
            } else {
                self.housekeeping.undescribed.remove(&session);
            }
        }
        Ok(())
    }

    fn missing_description(&self, node: &Node, state: HasState, session: SessionId) -> Option<Description> {
        let id = self.link_of(session).filter(|_| node.table.get(state).lacks_description(session))?;
        description(node, id, session)
    }

    /// Returns the time when an idle cluster with open sessions should next log a time entry.
    ///
    /// After all servers restart, cluster time continues from the last entry. Without these entries, the ages
    /// that operators see would omit the whole idle period.
    pub(super) fn next_idle_entry(&self, node: &Node, state: HasState) -> Option<LocalTime> {
        (!node.table.get(state).is_empty() && may_log(node, state))
            .then(|| self.housekeeping.last_entry + TIME_ENTRY_EVERY)
    }

    /// Returns information about an open session's client. If no description has been applied yet, the
    /// details come from the client's connection.
    pub(crate) fn client(&self, node: &Node, state: HasState, session: SessionId) -> Option<ClientInfo> {
        node.table.get(state).session(session)?;
        let mut client = node.table.get(state).client(session)?;
        if let Some(Description { address, reported, .. }) = self.missing_description(node, state, session) {
            client.address = Some(address).filter(|address| !address.is_empty());
            client.reported = reported;
        }
        Some(client)
    }

    /// Returns a session's request counts, or `None` if its client isn't connected.
    pub(crate) fn traffic(&self, node: &Node, session: SessionId) -> Option<Traffic> {
        Some(node.links.client(self.link_of(session)?)?.traffic)
    }

    /// Returns the entry number of the oldest event that the session hasn't acknowledged, among the events
    /// that writers wait for (E6).
    pub(crate) fn owed_event(&self, node: &Node, state: HasState, session: SessionId) -> Option<EntryNumber> {
        self.deliveries.first_atomic(node.table.get(state), session)
    }

    /// Adds the queries that were counted on a read-only connection to the session's request rate.
    pub(crate) fn on_query_count(&mut self, node: &mut Node, count: QueryCount) {
        self.expect_readers(node.now);
        if let Some(client) = self.link_of(count.session).and_then(|id| node.links.client_mut(id)) {
            client.traffic.count(node.now, count.queries);
        }
    }
}

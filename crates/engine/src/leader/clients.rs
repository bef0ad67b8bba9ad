//! What a leader learns of the clients of its sessions: descriptions, which it logs, and their traffic.

use std::collections::BTreeMap;

use atomix_protocol::introduction::{Description, QueryCount};
use atomix_protocol::overview::ClientInfo;
use atomix_protocol::{Index, LinkId, LocalTime, SessionId};
use atomix_raft::Refused;

use super::Leader;
use super::housekeeping::TIME_ENTRY_EVERY;
use crate::disk;
use crate::node::Node;
use crate::node::traffic::Traffic;

/// Sessions whose clients may lack a description. Each is looked at once the entry at its index is applied.
pub(super) type Undescribed = BTreeMap<SessionId, Index>;

/// Returns what this server knows of the client at a link.
fn description(node: &Node, id: LinkId, session: SessionId) -> Option<Description> {
    let address = node.links.link(id)?.origin.host.trim_start_matches('@');
    Some(Description::new(session, address, node.links.client(id)?.introduction.as_deref()))
}

/// Returns whether entries that serve only operators may be logged. They must not use up a disk's reserve.
fn may_log(node: &Node) -> bool {
    node.table.keeps_clients() && !disk::refuses_for_full_disk(node)
}

impl Leader {
    /// Logs a description right behind the entry that opens a session, so that both need one write.
    pub(super) fn describe_opening(&mut self, node: &mut Node, id: LinkId, opening: Index) {
        let session = SessionId(opening.0);
        // After a refusal, `describe_clients` retries.
        if may_log(node)
            && let Some(description) = description(node, id, session)
            && let Ok(index) = node.propose(description.encode(), None)
        {
            self.housekeeping.undescribed.insert(session, index);
        }
    }

    /// Logs the descriptions that attached sessions lack. They were opened before an upgrade, or a change of
    /// the leader has lost the entry (S16).
    pub(super) fn describe_clients(&mut self, node: &mut Node) -> Result<(), Refused> {
        if self.housekeeping.undescribed.is_empty() || !may_log(node) {
            return Ok(());
        }
        let (applied, _) = node.table.applied();
        let due = self.housekeeping.undescribed.iter().filter(|(_, index)| **index <= applied);
        for session in Vec::from_iter(due.map(|(session, _)| *session)) {
            if let Some(description) = self.missing_description(node, session) {
                let index = node.propose(description.encode(), None)?;
                self.housekeeping.undescribed.insert(session, index);
            } else {
                self.housekeeping.undescribed.remove(&session);
            }
        }
        Ok(())
    }

    fn missing_description(&self, node: &Node, session: SessionId) -> Option<Description> {
        let id = self.link_of(session).filter(|_| node.table.lacks_description(session))?;
        description(node, id, session)
    }

    /// Returns when an idle cluster with sessions logs its time. After all servers have restarted, cluster
    /// time continues from the last entry. Without such entries, durations would lose the whole idle time.
    pub(super) fn next_idle_entry(&self, node: &Node) -> Option<LocalTime> {
        (!node.table.is_empty() && may_log(node)).then(|| self.housekeeping.last_entry + TIME_ENTRY_EVERY)
    }

    /// Returns the client of an open session. Until its description is in the log, its link gives one.
    pub(crate) fn client(&self, node: &Node, session: SessionId) -> Option<ClientInfo> {
        node.table.session(session)?;
        let mut client = node.table.client(session)?;
        if let Some(Description { address, reported, .. }) = self.missing_description(node, session) {
            client.address = Some(address).filter(|address| !address.is_empty());
            client.reported = reported;
        }
        Some(client)
    }

    /// Returns the traffic of a session, if its client is connected.
    pub(crate) fn traffic(&self, node: &Node, session: SessionId) -> Option<Traffic> {
        Some(node.links.client(self.link_of(session)?)?.traffic)
    }

    /// Returns the first event whose writer waits for the acknowledgement of a session.
    pub(crate) fn owed_event(&self, node: &Node, session: SessionId) -> Option<Index> {
        self.deliveries.first_atomic(&node.table, session)
    }

    /// Adds the queries of a link that only reads to the traffic of their session.
    pub(crate) fn on_query_count(&mut self, node: &mut Node, count: QueryCount) {
        self.expect_readers(node.now);
        if let Some(client) = self.link_of(count.session).and_then(|id| node.links.client_mut(id)) {
            client.traffic.count(node.now, count.queries);
        }
    }
}

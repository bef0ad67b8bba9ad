//! Links that only read, and attachments that need a read: those of clients that have seen more than this
//! server has.

use core::time::Duration;

use atomix_protocol::client::{Attach, ClientRequest, ClientResponse, EndReason};
use atomix_protocol::{Index, LinkId};

use super::Reads;
use crate::admission::sessions;
use crate::node::Node;

/// How long a client that only reads waits for this server to apply the opening of its session.
const ATTACH_WAIT: Duration = Duration::from_millis(500);

impl Reads {
    /// Confirms the leadership before it is decided whether a client that is ahead comes from another
    /// history. A deposed leader lacks entries too.
    pub(crate) fn confirm_before_attaching(&mut self, node: &mut Node, id: LinkId, attach: Attach) {
        let read = self.waiting.next_number();
        match node.raft.as_mut().map(|raft| raft.read_by_round(node.now, read)) {
            Some(Ok(())) => {
                self.attachments.insert(read, (id, attach));
            }
            _ => node.respond(id, node.not_leader()),
        }
    }

    /// Notes that a quorum has confirmed reads. So this server led when the clients among them attached, and
    /// has every entry of its cluster that they can have seen.
    pub(crate) fn confirm_attachments(&mut self, reads: &[u64], index: Index) {
        if !self.attachments.is_empty() {
            let confirmed = reads.iter().filter_map(|read| self.attachments.remove(read));
            self.confirmed.extend(confirmed.map(|(id, attach)| (index, id, attach)));
        }
    }

    /// Decides on the clients that were ahead. Returns the request of the next one that may attach now (S12).
    pub(crate) fn next_attachment(&mut self, node: &mut Node) -> Option<(LinkId, Attach)> {
        // The table shows a client's history only once the confirmed index is applied.
        let (applied, _) = node.table.applied();
        while let Some((_, id, attach)) = self.confirmed.pop_front_if(|(index, ..)| *index <= applied) {
            if sessions::is_ahead(node, id) {
                node.respond(
                    id,
                    ClientResponse::Ended { session: attach.session, reason: EndReason::Restored },
                );
            } else if node.links.client(id).is_some() {
                // Otherwise the client has disconnected, and may be attached on another link.
                return Some((id, attach));
            }
        }
        None
    }

    /// Sends clients that are ahead to the next leader, because this server no longer leads.
    pub(crate) fn redirect_unconfirmed(&mut self, node: &mut Node, reads: &[u64]) {
        for read in reads {
            if let Some((id, _)) = self.attachments.remove(read) {
                node.respond(id, node.not_leader());
            }
        }
    }

    /// Reports a new leadership to the clients that read here, before any answer that shows its entries.
    pub(crate) fn tell_readers(&mut self, node: &mut Node) {
        let latest = node.table.leadership();
        if self.reported == latest {
            return;
        }
        self.reported = latest;
        let readers = node.links.clients().filter(|(_, client)| client.reads_as.is_some());
        let readers: Vec<LinkId> = readers.map(|(id, _)| id).collect();
        for id in readers {
            sessions::tell_history(node, id);
        }
    }
}

/// Attaches a link that only reads, at any server that knows the session. A session's id is the index of the
/// entry that opened it, so the table is complete for it once that index is applied. The same holds for the
/// entries that the client has seen.
pub(crate) fn attach_to_read(node: &mut Node, id: LinkId, attach: Attach) {
    if node.failed().is_some() {
        return node.respond(id, node.not_leader());
    }
    let session = attach.session;
    let seen = node.links.client(id).and_then(|client| client.seen).unwrap_or_default();
    if node.is_lent() || node.table.applied().0 < seen.index.max(Index(session.0)) {
        // A parked request comes here again and again, and must keep its first deadline.
        if node.links.link(id).is_some_and(|link| !link.has_deadline()) {
            node.links.set_deadline(id, Some(node.now + ATTACH_WAIT));
        }
        node.park(id, ClientRequest::Attach(attach));
        return;
    }
    node.links.set_deadline(id, None);
    if sessions::is_ahead(node, id) {
        // Only a leader decides that the session has ended.
        return node.respond(id, node.not_leader());
    }
    let Some(info) = sessions::find(node, id, &attach) else { return };
    sessions::tell_history(node, id);
    if let Some(client) = node.links.client_mut(id) {
        client.reads_as = Some(session);
    }
    node.respond(id, sessions::attached(session, &info));
}

/// The session did not become known here in time. The client tries another server.
pub(crate) fn on_attach_deadline(node: &mut Node, id: LinkId) {
    let parked = node.links.client_mut(id).and_then(|client| client.parked.take());
    if node.links.parked.remove(&id) && parked.is_some() {
        node.respond(id, node.not_leader());
    }
}

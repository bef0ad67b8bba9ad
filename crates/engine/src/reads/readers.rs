//! Handles two kinds of `Attach` request: those for read-only connections, and those from clients that have
//! seen newer entries than this server has.
//!
//! A client is *ahead* if it has seen entries that this server doesn't have. Either this server is out of
//! date, or the cluster was restored from older data and lost those entries (S12).

use core::time::Duration;

use atomix_protocol::client::{Attach, ClientRequest, ClientResponse, EndReason};
use atomix_protocol::{EntryNumber, Index, LinkId};

use super::Reads;
use crate::admission::sessions;
use crate::node::Node;
use crate::node::lending::HasState;

/// How long a read-only `Attach` request waits for this server to apply the entries that the client has seen,
/// including the one that opened its session.
const ATTACH_WAIT: Duration = Duration::from_millis(500);

impl Reads {
    /// Starts a round of heartbeats for a client that has seen entries that this server doesn't have. This
    /// server may simply have been deposed, so it must confirm its leadership before it concludes that the
    /// cluster lost those entries.
    pub(crate) fn confirm_before_attaching(&mut self, node: &mut Node, id: LinkId, attach: Attach) {
        let read = self.waiting.next_number();
        match node.raft.as_mut().map(|raft| raft.read_by_round(node.now, read)) {
            Some(Ok(())) => {
                self.attachments.insert(read, (id, attach));
            }
            _ => node.respond(id, node.not_leader()),
        }
    }

    /// Advances the `Attach` requests for which a quorum confirmed this server's leadership. This server was
    /// still the leader after the requests arrived, so any entry that their clients saw is either in its log
    /// or was lost by the cluster.
    pub(crate) fn confirm_attachments(&mut self, reads: &[u64], index: Index) {
        if !self.attachments.is_empty() {
            let confirmed = reads.iter().filter_map(|read| self.attachments.remove(read));
            self.confirmed.extend(confirmed.map(|(id, attach)| (index, id, attach)));
        }
    }

    /// Returns the next confirmed `Attach` request that may proceed. If a client has seen entries that this
    /// server still doesn't have, tells it that its session ended because of a restore (S12).
    pub(crate) fn next_attachment(&mut self, node: &mut Node, state: HasState) -> Option<(LinkId, Attach)> {
        // The session table can be compared with what the client saw only once the confirmed index is
        // applied.
        let (applied, _) = node.table.get(state).applied();
        while let Some((_, id, attach)) = self.confirmed.pop_front_if(|(index, ..)| *index <= applied) {
            if sessions::is_ahead(node, state, id) {
                node.respond(
                    id,
                    ClientResponse::Ended { session: attach.session, reason: EndReason::Restored },
                );
            } else if node.links.client(id).is_some() {
                // Only a client that is still connected may proceed. One that disconnected may have attached
                // on another connection since.
                return Some((id, attach));
            }
        }
        None
    }

    /// Redirects the clients whose quorum round failed because this server is no longer the leader.
    pub(crate) fn redirect_unconfirmed(&mut self, node: &mut Node, reads: &[u64]) {
        for read in reads {
            if let Some((id, _)) = self.attachments.remove(read) {
                node.respond(id, node.not_leader());
            }
        }
    }

    /// Tells read-only connections about a new leader's no-op entry. This must happen before they get any
    /// response that reflects that leader's entries (S12).
    pub(crate) fn tell_readers(&mut self, node: &mut Node, state: HasState) {
        let latest = node.table.get(state).leadership();
        if self.reported == latest {
            return;
        }
        self.reported = latest;
        let readers = node.links.clients().filter(|(_, client)| client.reads_as.is_some());
        let readers: Vec<LinkId> = readers.map(|(id, _)| id).collect();
        for id in readers {
            sessions::tell_history(node, state, id);
        }
    }
}

/// Attaches a read-only connection to a session. Any server that knows the session can do this.
///
/// The request waits until this server has applied the entries that the client has seen, and the one that
/// opened the session, whose number is the session's ID.
pub(crate) fn attach_to_read(node: &mut Node, id: LinkId, attach: Attach) {
    if node.failed().is_some() {
        return node.respond(id, node.not_leader());
    }
    let session = attach.session;
    let seen = node.links.client(id).and_then(|client| client.seen).unwrap_or_default();
    let is_applied = node.applied_number() >= seen.index.max(EntryNumber(session.0));
    let Some(state) = node.has_state().filter(|_| is_applied) else {
        // A parked request is retried here repeatedly, and must keep its original deadline.
        if node.links.link(id).is_some_and(|link| !link.has_deadline()) {
            node.links.set_deadline(id, Some(node.now + ATTACH_WAIT));
        }
        node.park(id, ClientRequest::Attach(attach));
        return;
    };
    node.links.set_deadline(id, None);
    if sessions::is_ahead(node, state, id) {
        // Only the leader can decide that the session was lost in a restore.
        return node.respond(id, node.not_leader());
    }
    let Some(info) = sessions::find(node, state, id, &attach) else { return };
    sessions::tell_history(node, state, id);
    if let Some(client) = node.links.client_mut(id) {
        client.reads_as = Some(session);
    }
    node.respond(id, sessions::attached(session, &info));
}

/// Redirects a read-only client whose `Attach` request timed out, so that it tries another server.
pub(crate) fn on_attach_deadline(node: &mut Node, id: LinkId) {
    let parked = node.links.client_mut(id).and_then(|client| client.parked.take());
    if node.links.parked.remove(&id) && parked.is_some() {
        node.respond(id, node.not_leader());
    }
}

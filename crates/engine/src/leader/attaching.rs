//! Opening a session, attaching a link to it, and closing it (S1).

use atomix_protocol::access::Denial;
use atomix_protocol::client::{Attach, ClientRequest, ClientResponse, EndReason, OpenSession, Opened};
use atomix_protocol::session::{Close, Open, SessionEntry};
use atomix_protocol::{ClientId, Index, LinkId, SessionId, SessionKey};
use atomix_raft::Refused;
use atomix_session::table::SessionInfo;

use super::{Leader, expulsions, readers};
use crate::admission::sessions::{self, millis};
use crate::admission::{access, limits};
use crate::disk;
use crate::node::Node;
use crate::node::accounts::Amounts;

impl Leader {
    /// Logs the opening of a session, unless this attempt of the client is logged or applied already.
    pub(crate) fn open(&mut self, node: &mut Node, id: LinkId, open: OpenSession) {
        let client = open.client;
        let attempt = open.attempt;
        let key = open.key;
        if let Err(denial) = access::authorize_owner(node, id, client, false) {
            return access::deny(node, id, denial);
        }
        if let Some(session) = node.table.opened_by(client, attempt) {
            return self.finish_opening(node, id, attempt, session, key);
        }
        // The entry is in the log already. Its answer goes to the client's latest link.
        if let Some(waiting) = self.opening.get_mut(&(client, attempt)) {
            *waiting = (id, key);
            return;
        }
        // The owner of the client id is not known while another opening with it is in the log.
        let is_opening = self.opening.range((client, 0)..=(client, u64::MAX)).next().is_some();
        if is_opening && node.rules().is_some() {
            return node.park(id, ClientRequest::Open(open));
        }
        if !disk::has_space_for_session(node) {
            node.stats.full_refused += 1;
            return node.refuse_and_close(id, "the disks of the servers are full");
        }
        let principal = match limits::check_session(node, id, client) {
            Ok(principal) => principal,
            Err(limit) => return access::deny(node, id, Denial::Limit(limit)),
        };
        let least = node.options.session_timeouts.0;
        let max = readers::max_timeout(node, id);
        let timeout_ms = open.timeout_ms.clamp(millis(least), millis(max));
        let entry = SessionEntry::Open(Open { client, attempt, key, principal, timeout_ms });
        match node.propose(entry.encode(), None) {
            Ok(index) => {
                self.opening.insert((client, attempt), (id, key));
                self.charge(node, id, index, Amounts { sessions: 1, ..Amounts::default() });
                self.describe_opening(node, id, index);
            }
            Err(Refused::NotLeader { .. }) => node.respond(id, node.not_leader()),
            // The request is handled again as soon as the transfer of leadership has ended.
            Err(Refused::HandingOver) => node.park(id, ClientRequest::Open(open)),
            Err(_) => node.refuse_and_close(id, "busy"),
        }
    }

    /// Answers the client that waits for an opening, whose entry is applied. `session` is `None` if the table
    /// refused it.
    pub(super) fn on_opened(
        &mut self,
        node: &mut Node,
        client: ClientId,
        attempt: u64,
        session: Option<SessionId>,
    ) {
        let Some((id, key)) = self.opening.remove(&(client, attempt)) else { return };
        match session {
            Some(session) => self.finish_opening(node, id, attempt, session, key),
            None => node
                .refuse_and_close(id, "too many sessions, or a later session of this client took its place"),
        }
    }

    fn finish_opening(
        &mut self,
        node: &mut Node,
        id: LinkId,
        attempt: u64,
        session: SessionId,
        key: SessionKey,
    ) {
        // If the client has disconnected, it repeats its request, or the session expires.
        if node.links.client(id).is_none() {
            return;
        }
        let Some(info) = node.table.session(session) else { return };
        if info.key != key {
            return node.refuse_and_close(id, "that attempt opened a session with another key");
        }
        if !sessions::may_attach(node, id, session, &info) {
            return;
        }
        self.bind(node, id, session, &info);
        let timeout_ms = millis(self.grant_timeout(node, id, session, &info));
        node.respond(id, ClientResponse::Opened(Opened { attempt, session, timeout_ms }));
        self.resume_events(node, session, Index::ZERO);
    }

    /// Attaches a link to the session that its client has opened before.
    pub(crate) fn attach(&mut self, node: &mut Node, id: LinkId, attach: &Attach) {
        let session = attach.session;
        // A session's id is the index of the entry that opened it.
        let (applied, _) = node.table.applied();
        if applied < Index(session.0) {
            // A later leader opened the session, and this one does not know of that leader yet. An unknown
            // session has not ended.
            return node.respond(id, ClientResponse::NotLeader { leader: None, term: self.term });
        }
        if expulsions::tell_late(node, id, attach) {
            return;
        }
        let Some(info) = sessions::find(node, id, attach) else { return };
        if readers::dismiss(node, id, session) {
            return;
        }
        self.liveness.reconnected(node.now, session);
        self.bind(node, id, session, &info);
        let timeout = self.grant_timeout(node, id, session, &info);
        node.respond(id, sessions::attached(session, &SessionInfo { timeout, ..info }));
        self.resume_events(node, session, attach.last_event);
    }

    /// Makes a link the one of a session. An earlier link of the session is closed, since its client has left
    /// it.
    fn bind(&mut self, node: &mut Node, id: LinkId, session: SessionId, info: &SessionInfo) {
        if let Some(client) = node.links.client_mut(id) {
            client.detached = false;
            if let Some(before) = client.session.replace(session) {
                self.detach(id, before);
            }
        }
        self.invitations.sessions.insert(session);
        sessions::tell_history(node, id);
        self.drop_queue(session);
        self.housekeeping.undescribed.entry(session).or_default();
        let attachment = self.attachments.entry(session).or_default();
        attachment.logged = attachment.logged.max(info.last_sequence);
        attachment.since_gap = None;
        attachment.invitation = 0;
        if let Some(before) = attachment.link.replace(id)
            && before != id
        {
            node.stats.links_replaced += 1;
            node.close(before);
        }
    }

    /// Notes that a link no longer carries a session.
    pub(crate) fn detach(&mut self, id: LinkId, session: SessionId) {
        let Some(attachment) = self.attachments.get_mut(&session) else { return };
        // A later link may carry the session by now.
        if attachment.link == Some(id) {
            attachment.link = None;
            self.deliveries.detached(session);
            self.drop_queue(session);
        }
    }

    /// Logs the end of a session, as its client requests.
    pub(crate) fn close_session(&mut self, node: &mut Node, id: LinkId, session: SessionId) {
        // A command takes effect even if its caller does not wait for it.
        self.log_queue(node, session, true);
        let Some(attachment) = self.attachments.get_mut(&session) else { return };
        if attachment.closing {
            return;
        }
        match node.propose(SessionEntry::Close(Close { session }).encode(), None) {
            Ok(_) => attachment.closing = true,
            Err(Refused::NotLeader { .. }) => node.respond(id, node.not_leader()),
            // The client repeats the request.
            Err(_) => {}
        }
    }

    /// Reports the end of a session to its client.
    pub(super) fn on_ended(&mut self, node: &mut Node, session: SessionId, reason: EndReason) {
        self.housekeeping.undescribed.remove(&session);
        self.drop_queue(session);
        let Some(id) = self.attachments.remove(&session).and_then(|attachment| attachment.link) else {
            return;
        };
        if let Some(client) = node.links.client_mut(id) {
            client.detach();
        }
        node.respond(id, ClientResponse::Ended { session, reason });
    }
}

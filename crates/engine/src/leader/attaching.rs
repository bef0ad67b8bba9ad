//! Handles clients' requests to open a session (S1), attach a connection to it, or close it.

use atomix_protocol::access::Denial;
use atomix_protocol::client::{Attach, ClientRequest, ClientResponse, EndReason, OpenSession, Opened};
use atomix_protocol::session::{Close, Open, SessionEntry};
use atomix_protocol::{ClientId, EntryNumber, LinkId, SessionId, SessionKey};
use atomix_raft::Refused;
use atomix_session::table::SessionInfo;

use super::{Leader, expulsions, readers};
use crate::admission::sessions::{self, millis};
use crate::admission::{access, limits};
use crate::disk;
use crate::node::Node;
use crate::node::accounts::Amounts;
use crate::node::lending::HasState;

impl Leader {
    /// Proposes an entry that opens a session. If the request repeats an attempt that is already in the log,
    /// the client gets the result of that attempt instead.
    pub(crate) fn open(&mut self, node: &mut Node, state: HasState, id: LinkId, open: OpenSession) {
        let client = open.client;
        let attempt = open.attempt;
        let key = open.key;
        if let Err(denial) = access::authorize_owner(node, state, id, client, false) {
            return access::deny(node, id, denial);
        }
        if let Some(session) = node.table.get(state).opened_by(client, attempt) {
            return self.finish_opening(node, state, id, attempt, session, key);
        }
        // This attempt is logged but not applied yet. Send its response to the client's newest connection.
        if let Some(waiting) = self.opening.get_mut(&(client, attempt)) {
            *waiting = (id, key);
            return;
        }
        // The ACL check needs to know who owns the client ID, which is undecided while another unapplied
        // entry opens a session with that ID.
        let is_opening = self.opening.range((client, 0)..=(client, u64::MAX)).next().is_some();
        if is_opening && node.rules().is_some() {
            return node.park(id, ClientRequest::Open(open));
        }
        if !disk::has_space_for_session(node) {
            node.stats.full_refused += 1;
            return node.refuse_and_close(id, "the servers' disks are full");
        }
        let principal = match limits::check_session(node, state, id, client) {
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
                self.describe_opening(node, state, id, index);
            }
            Err(Refused::NotLeader { .. }) => node.respond(id, node.not_leader()),
            // Retry the request when the leadership transfer is over.
            Err(Refused::HandingOver) => node.park(id, ClientRequest::Open(open)),
            Err(_) => node.refuse_and_close(id, "busy"),
        }
    }

    /// Responds to the waiting client after its `Open` entry was applied. `session` is `None` if the session
    /// table rejected the entry.
    pub(super) fn on_opened(
        &mut self,
        node: &mut Node,
        state: HasState,
        client: ClientId,
        attempt: u64,
        session: Option<SessionId>,
    ) {
        let Some((id, key)) = self.opening.remove(&(client, attempt)) else { return };
        match session {
            Some(session) => self.finish_opening(node, state, id, attempt, session, key),
            None => node.refuse_and_close(
                id,
                "there are too many sessions, or a newer session of this client replaced this one",
            ),
        }
    }

    fn finish_opening(
        &mut self,
        node: &mut Node,
        state: HasState,
        id: LinkId,
        attempt: u64,
        session: SessionId,
        key: SessionKey,
    ) {
        // If the client disconnected, it will either repeat its request or let the session expire.
        if node.links.client(id).is_none() {
            return;
        }
        let Some(info) = node.table.get(state).session(session) else { return };
        if info.key != key {
            return node.refuse_and_close(id, "that attempt opened a session with another key");
        }
        if !sessions::may_attach(node, state, id, session, &info) {
            return;
        }
        self.bind(node, state, id, session, &info);
        let timeout_ms = millis(self.grant_timeout(node, id, session, &info));
        node.respond(id, ClientResponse::Opened(Opened { attempt, session, timeout_ms }));
        self.resume_events(node, state, session, EntryNumber::ZERO);
    }

    /// Attaches a connection to an existing session, and resumes the delivery of the session's events.
    pub(crate) fn attach(&mut self, node: &mut Node, state: HasState, id: LinkId, attach: &Attach) {
        let session = attach.session;
        // A session's ID is the number of the entry that opened it.
        if node.table.get(state).applied_number() < EntryNumber(session.0) {
            // A newer leader, which this server hasn't heard of yet, opened the session. Redirect the client
            // rather than wrongly report that its session ended.
            return node.respond(id, ClientResponse::NotLeader { leader: None, term: self.term });
        }
        if expulsions::tell_late(node, state, id, attach) {
            return;
        }
        let Some(info) = sessions::find(node, state, id, attach) else { return };
        if readers::dismiss(node, state, id, session) {
            return;
        }
        self.liveness.reconnected(node.now, session);
        self.bind(node, state, id, session, &info);
        let timeout = self.grant_timeout(node, id, session, &info);
        node.respond(id, sessions::attached(session, &SessionInfo { timeout, ..info }));
        self.resume_events(node, state, session, attach.last_event);
    }

    /// Makes `id` the session's connection. Closes the session's previous connection, which the client no
    /// longer uses.
    fn bind(&mut self, node: &mut Node, state: HasState, id: LinkId, session: SessionId, info: &SessionInfo) {
        if let Some(client) = node.links.client_mut(id) {
            client.detached = false;
            if let Some(before) = client.session.replace(session) {
                self.detach(id, before);
            }
        }
        self.invitations.sessions.insert(session);
        sessions::tell_history(node, state, id);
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

    /// Records that connection `id` no longer serves the session.
    pub(crate) fn detach(&mut self, id: LinkId, session: SessionId) {
        let Some(attachment) = self.attachments.get_mut(&session) else { return };
        // The session may already have moved to a newer connection.
        if attachment.link == Some(id) {
            attachment.link = None;
            self.deliveries.detached(session);
            self.drop_queue(session);
        }
    }

    /// Proposes an entry that closes the session, at its client's request.
    pub(crate) fn close_session(&mut self, node: &mut Node, state: HasState, id: LinkId, session: SessionId) {
        // Log the session's queued commands first. They must take effect even if the application didn't wait
        // for their results.
        self.log_queue(node, state, session, true);
        let Some(attachment) = self.attachments.get_mut(&session) else { return };
        if attachment.closing {
            return;
        }
        match node.propose(SessionEntry::Close(Close { session }).encode(), None) {
            Ok(_) => attachment.closing = true,
            Err(Refused::NotLeader { .. }) => node.respond(id, node.not_leader()),
            // The client will repeat the request.
            Err(_) => {}
        }
    }

    /// Detaches a session that ended, and tells its client why.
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

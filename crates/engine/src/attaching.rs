//! Opening a session, and attaching a link to one.

use core::time::Duration;

use atomix_protocol::access::Denial;
use atomix_protocol::client::{
    Attach, Attached, ClientRequest, ClientResponse, EndReason, OpenSession, Opened,
};
use atomix_protocol::session::{Open, SessionEntry};
use atomix_protocol::{ClientId, Index, LinkId, LocalTime, Sequence, SessionId, SessionKey, Term};
use atomix_raft::Refused;
use atomix_session::Action;
use atomix_session::table::{Lookup, SessionInfo};

use crate::accounts::Amounts;
use crate::engine::Engine;
use crate::leader::Attachment;
use crate::links::ClientLink;

/// How long a client that only reads waits for this server to apply the opening of its session.
const ATTACH_WAIT: Duration = Duration::from_millis(500);

impl Engine {
    pub(crate) fn open(&mut self, now: LocalTime, id: LinkId, open: OpenSession) {
        if !self.leads_or_parks(id, || ClientRequest::Open(open.clone())) {
            return;
        }
        if let Err(denial) = self.authorize_owner(id, open.client, false) {
            return self.deny(now, id, denial);
        }
        if let Some(session) = self.table.opened_by(open.client, open.attempt) {
            self.finish_opening(now, id, open.attempt, session, open.key);
            return;
        }
        let (client, attempt, key) = (open.client, open.attempt, open.key);
        let is_logged =
            self.leader.as_ref().is_some_and(|leader| leader.opening.contains_key(&(client, attempt)));
        // The owner of the client id is not known while another opening with it is in the log.
        let mut openings =
            self.leader.iter().flat_map(|leader| leader.opening.range((client, 0)..=(client, u64::MAX)));
        if !is_logged && self.rules().is_some() && openings.next().is_some() {
            return self.park(id, ClientRequest::Open(open));
        }
        if !is_logged && !self.has_room_for_reader(0) {
            self.stats.full_refused += 1;
            return self.turn_away(now, id, "the disks of the servers are full");
        }
        if let Some(leader) = &mut self.leader {
            leader.opening.insert((client, attempt), (id, key));
        }
        if is_logged {
            return;
        }
        let principal = match self.limit_session(now, id, client) {
            Ok(principal) => principal,
            Err(limit) => {
                self.take_opening(client, attempt);
                return self.deny(now, id, Denial::Limit(limit));
            }
        };
        let (least, most) = self.options.session_timeouts;
        let timeout_ms = open.timeout_ms.clamp(millis(least), millis(most));
        let entry = SessionEntry::Open(Open { client, attempt, key, principal, timeout_ms });
        if let Err(refused) = self.propose(now, &entry, None) {
            self.take_opening(client, attempt);
            match refused {
                Refused::NotLeader { .. } => self.respond(id, self.not_leader()),
                // The request is handled again as soon as the transfer of leadership has ended.
                Refused::HandingOver => self.park(id, ClientRequest::Open(open)),
                _ => self.turn_away(now, id, "busy"),
            }
        } else {
            self.count_entry(id, Amounts { sessions: 1, ..Amounts::default() });
        }
    }

    /// Returns the link that waits for a session to open, with the key that its client sent.
    fn take_opening(&mut self, client: ClientId, attempt: u64) -> Option<(LinkId, SessionKey)> {
        self.leader.as_mut()?.opening.remove(&(client, attempt))
    }

    /// Attaches the client that waits for a session. The session was opened by an applied entry, or had been opened before.
    pub(crate) fn on_opened(&mut self, now: LocalTime, client: ClientId, attempt: u64, session: SessionId) {
        if let Some((id, key)) = self.take_opening(client, attempt) {
            self.finish_opening(now, id, attempt, session, key);
        }
    }

    pub(crate) fn on_open_refused(&mut self, now: LocalTime, client: ClientId, attempt: u64) {
        if let Some((id, _)) = self.take_opening(client, attempt) {
            self.turn_away(now, id, "too many sessions, or a later session of this client took its place");
        }
    }

    fn finish_opening(
        &mut self,
        now: LocalTime,
        id: LinkId,
        attempt: u64,
        session: SessionId,
        key: SessionKey,
    ) {
        // If the client has disconnected, it repeats its request, or the session expires.
        let (Some(info), Some(_)) = (self.table.session(session), self.links.client_mut(id)) else { return };
        if info.key != key {
            self.turn_away(now, id, "that attempt opened a session with another key");
            return;
        }
        if !self.may_attach(now, id, session, &info) {
            return;
        }
        self.bind(now, id, session, &info);
        let timeout_ms = millis(info.timeout);
        self.respond(id, ClientResponse::Opened(Opened { attempt, session, timeout_ms }));
        self.resume_events(now, session, Index::ZERO);
    }

    pub(crate) fn attach(&mut self, now: LocalTime, id: LinkId, attach: Attach) {
        if !self.leads_or_parks(id, || ClientRequest::Attach(attach.clone())) {
            return;
        }
        if self.is_ahead(id) {
            return self.confirm_before_attaching(now, id, attach);
        }
        let session = attach.session;
        if self.table.applied().0.0 < session.0 {
            // A later leader opened the session, and this one does not know of that leader yet. An unknown session has not ended.
            let term = self.raft.as_ref().map_or(Term::ZERO, atomix_raft::Raft::term);
            self.respond(id, ClientResponse::NotLeader { leader: None, term });
            return;
        }
        match self.open_session(session, attach.key) {
            Ok(info) if !self.may_attach(now, id, session, &info) => {}
            Ok(info) => {
                self.bind(now, id, session, &info);
                self.respond(id, ClientResponse::Attached(attached(session, &info)));
                self.resume_events(now, session, attach.last_event);
            }
            Err(reason) => self.respond(id, ClientResponse::Ended { session, reason }),
        }
    }

    /// Returns whether the client at a link may use a session and get its events. Otherwise the link is closed.
    fn may_attach(&mut self, now: LocalTime, id: LinkId, session: SessionId, info: &SessionInfo) -> bool {
        let allowed = self
            .authorize_owner(id, info.client, true)
            .and_then(|()| self.authorize(id, Action::Events(session)));
        allowed.map_err(|denial| self.deny(now, id, denial)).is_ok()
    }

    fn open_session(&self, session: SessionId, key: SessionKey) -> Result<SessionInfo, EndReason> {
        match self.table.session(session) {
            Some(info) if info.key == key => Ok(info),
            Some(_) => Err(EndReason::WrongKey),
            None => match self.table.lookup(session, Sequence::ZERO) {
                Lookup::NoSession(reason) => Err(reason),
                Lookup::New | Lookup::Kept(..) => Err(EndReason::Unknown),
            },
        }
    }

    /// Attaches a link that only reads, at any server that knows the session. A session's id is the index of the entry that
    /// opened it, so the table is complete for it once that index is applied. The same holds for the entries that the client has
    /// seen.
    pub(crate) fn attach_to_read(&mut self, now: LocalTime, id: LinkId, attach: Attach) {
        if self.failed().is_some() {
            return self.respond(id, self.not_leader());
        }
        let session = attach.session;
        let seen = self.links.client(id).and_then(|client| client.seen).unwrap_or_default();
        if self.table.applied().0 < seen.index.max(Index(session.0)) {
            if self.links.link(id).is_some_and(|link| !link.has_deadline()) {
                self.links.set_deadline(id, Some(now + ATTACH_WAIT));
            }
            self.park(id, ClientRequest::Attach(attach));
            return;
        }
        self.links.set_deadline(id, None);
        if self.is_ahead(id) {
            // Only a leader decides that the session has ended.
            return self.respond(id, self.not_leader());
        }
        match self.open_session(session, attach.key) {
            Ok(info) if !self.may_attach(now, id, session, &info) => {}
            Ok(info) => {
                self.tell_history(now, id);
                if let Some(client) = self.links.client_mut(id) {
                    client.reads_as = Some(session);
                }
                self.respond(id, ClientResponse::Attached(attached(session, &info)));
            }
            Err(reason) => self.respond(id, ClientResponse::Ended { session, reason }),
        }
    }

    /// The session did not become known here in time. The client tries another server.
    pub(crate) fn on_attach_deadline(&mut self, id: LinkId) {
        let parked = self.links.client_mut(id).and_then(|client| client.parked.take());
        if self.links.parked.remove(&id) && parked.is_some() {
            self.respond(id, self.not_leader());
        }
    }

    /// Attaches a link to a session. An earlier link of the session is closed, since its client has left it.
    fn bind(&mut self, now: LocalTime, id: LinkId, session: SessionId, info: &SessionInfo) {
        if let Some(before) = self.links.client_mut(id).and_then(|client| client.session.take()) {
            self.detach(id, before);
        }
        self.tell_history(now, id);
        let Some(leader) = &mut self.leader else { return };
        let attachment = leader.attachments.entry(session).or_insert(Attachment {
            link: None,
            logged: info.last_sequence,
            since_gap: None,
            dropped: false,
            closing: false,
        });
        attachment.logged = attachment.logged.max(info.last_sequence);
        attachment.since_gap = None;
        let before = attachment.link.replace(id).filter(|before| *before != id);
        if let Some(client) = self.links.client_mut(id) {
            client.session = Some(session);
            client.detached = false;
        }
        if let Some(before) = before {
            self.stats.links_replaced += 1;
            self.close(now, before);
        }
    }

    fn detach(&mut self, id: LinkId, session: SessionId) {
        if let Some(leader) = &mut self.leader
            && let Some(attachment) = leader.attachments.get_mut(&session)
            && attachment.link == Some(id)
        {
            attachment.link = None;
            leader.deliveries.detached(session);
        }
    }

    pub(crate) fn on_client_gone(&mut self, id: LinkId, client: &ClientLink) {
        self.links.parked.remove(&id);
        if let Some(session) = client.session {
            self.detach(id, session);
        }
        if client.reads > 0 {
            self.reads.forget(id);
        }
    }
}

fn attached(session: SessionId, info: &SessionInfo) -> Attached {
    Attached { session, timeout_ms: millis(info.timeout), last_sequence: info.last_sequence }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

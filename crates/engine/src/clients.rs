//! Requests of clients: commands, keep-alives, the end of a session, the status.

use atomix_protocol::client::{
    ClientRequest, ClientResponse, EndReason, KeepAlive, NotAnswered, NotLogged, Servers,
};
use atomix_protocol::codec::Frame;
use atomix_protocol::session::{Close, CommandHeader, SessionEntry};
use atomix_protocol::{Address, EntryKind, LinkId, LocalTime, MemberKind, Sequence, SessionId, Term};
use atomix_raft::{Refused, Role};
use atomix_session::Action;
use atomix_session::table::Lookup;
use bytes::Bytes;

use crate::access::action_of;
use crate::accounts::Amounts;
use crate::engine::Engine;
use crate::leader::{Attachment, Leader};

impl Engine {
    pub(crate) fn on_request(&mut self, now: LocalTime, id: LinkId, request: ClientRequest) {
        let Some(client) = self.links.client_mut(id) else { return };
        let (session, reads_as, detached) = (client.session, client.reads_as, client.detached);
        if let Err(denial) = self.authorize(id, action_of(&request)) {
            return self.deny(now, id, denial);
        }
        if let Some(session) = session {
            self.record_contact(now, session, None);
        }
        match (request, session) {
            (ClientRequest::Status, _) => {
                let status = self.status(now);
                self.respond(id, ClientResponse::Status(Box::new(status)));
            }
            (ClientRequest::Counters, _) => self.respond(id, ClientResponse::Counters(self.named_counters())),
            (ClientRequest::Manage(manage), _) => self.on_manage(now, id, manage),
            (ClientRequest::Backup(request), _) => self.on_backup(now, id, request),
            (ClientRequest::Seen(seen), _) => self.on_seen(id, seen),
            (ClientRequest::Open(open), _) => self.open(now, id, open),
            (ClientRequest::Attach(attach), _) if attach.read_only => self.attach_to_read(now, id, attach),
            (ClientRequest::Attach(attach), _) => self.attach(now, id, attach),
            (ClientRequest::Command(payload), Some(session)) => self.command(now, id, session, payload),
            (ClientRequest::KeepAlive(alive), Some(session)) => self.keep_alive(now, session, alive),
            (ClientRequest::Close, Some(session)) => self.close_session(now, id, session),
            (ClientRequest::Query(header, query), _) => match session.or(reads_as) {
                Some(session) => self.query(now, id, session, header, query),
                None if detached => {
                    let reason = NotAnswered::Redirect(self.leader_address());
                    self.respond(id, ClientResponse::NotAnswered { ticket: header.ticket, reason });
                }
                None => self.turn_away(now, id, "no session is attached to this link"),
            },
            (ClientRequest::Acknowledge { event }, Some(session)) => {
                self.acknowledge(now, session, event, None);
            }
            // Only the leader counts contacts and logs acknowledgements.
            (ClientRequest::KeepAlive(_) | ClientRequest::Acknowledge { .. }, _) => {}
            (ClientRequest::Command(_) | ClientRequest::Close, None) if detached => {}
            (ClientRequest::Command(_) | ClientRequest::Close, None) => {
                self.turn_away(now, id, "no session is attached to this link");
            }
        }
    }

    /// Returns whether the disk has room to log a command.
    fn has_room_for(&mut self, command: &Bytes) -> bool {
        if !self.refuses_for_room() {
            return true;
        }
        self.machine.serves_readers(command) && self.has_room_for_reader(command.len())
    }

    pub(crate) fn respond(&mut self, id: LinkId, response: ClientResponse) {
        self.send(id, &Frame::Response(response));
    }

    /// Sends clients the addresses of the members, since those that a client was started with may all be replaced one day. A removed server
    /// sends them too.
    pub(crate) fn tell_servers(&mut self, links: &[LinkId]) {
        let Some(configuration) = self.members.committed.as_ref().or(self.configuration()) else { return };
        let of_kind = |kind| configuration.members.iter().filter(move |member| member.kind == kind);
        // Reserve members do not know the leader.
        let members = of_kind(MemberKind::Voter).chain(of_kind(MemberKind::Learner));
        let addresses = members.map(|member| member.client_address.clone()).collect();
        let servers = ClientResponse::Servers(Servers { configuration: configuration.index, addresses });
        links.iter().for_each(|id| self.respond(*id, servers.clone()));
    }

    /// Refuses a request that no correct client sends, and closes the link.
    pub(crate) fn turn_away(&mut self, now: LocalTime, id: LinkId, detail: &str) {
        self.respond(id, ClientResponse::Refused { detail: detail.into() });
        self.reject(now, id, detail.into());
    }

    /// Returns the client address of the leader, if one is known. This server names itself only once it is established.
    pub(crate) fn leader_address(&self) -> Option<Address> {
        if let Some(failed) = self.failed() {
            return failed.leader.clone();
        }
        let raft = self.raft.as_ref()?;
        let leader = raft.leader().filter(|leader| *leader != raft.server() || self.is_established())?;
        raft.configuration().member(leader).map(|member| member.client_address.clone())
    }

    pub(crate) fn not_leader(&self) -> ClientResponse {
        let term = match (&self.raft, self.failed()) {
            (Some(raft), _) => raft.term(),
            (None, failed) => failed.map_or(Term::ZERO, |failed| failed.status.term),
        };
        ClientResponse::NotLeader { leader: self.leader_address(), term }
    }

    /// Returns whether this server leads, and has applied everything that was committed before its term.
    pub(crate) fn is_established(&self) -> bool {
        match (&self.raft, &self.leader) {
            (Some(raft), Some(leader)) => raft.is_established() && raft.term() == leader.term,
            _ => false,
        }
    }

    /// Returns whether sessions can be served here now. Otherwise the client is sent to the leader. If this server leads, but is
    /// not established yet, the request waits instead: that takes one round, and a redirected client needs longer.
    pub(crate) fn leads_or_parks(&mut self, id: LinkId, request: impl FnOnce() -> ClientRequest) -> bool {
        if self.is_established() {
            return true;
        }
        if self.raft.as_ref().is_some_and(|raft| raft.role() == Role::Leader) {
            self.park(id, request());
        } else {
            self.respond(id, self.not_leader());
        }
        false
    }

    pub(crate) fn park(&mut self, id: LinkId, request: ClientRequest) {
        if let Some(client) = self.links.client_mut(id) {
            client.parked = Some(request);
            self.links.parked.insert(id);
        }
    }

    /// Handles the parked requests again. Those that still can't be decided are parked anew.
    pub(crate) fn answer_parked(&mut self, now: LocalTime) {
        for id in core::mem::take(&mut self.links.parked) {
            let parked = self.links.client_mut(id).and_then(|client| client.parked.take());
            if let Some(request) = parked {
                self.on_request(now, id, request);
            }
        }
    }

    fn command(&mut self, now: LocalTime, id: LinkId, session: SessionId, payload: Bytes) {
        let (header, body) = match SessionEntry::decode(&payload) {
            Ok(SessionEntry::Command(header, body)) if header.session == session => (header, Some(body)),
            Ok(SessionEntry::Skip(header)) if header.session == session => (header, None),
            _ => {
                self.turn_away(now, id, "not a command of this link's session");
                return;
            }
        };
        self.acknowledge(now, session, header.acknowledged_event, Some(header.lowest_unanswered));
        match self.table.lookup(session, header.sequence) {
            Lookup::New => self.log_command(now, id, header, body.as_ref(), payload),
            Lookup::Kept(reply, body, atomic) => {
                self.counters.answered_from_table += 1;
                self.mark_retry(reply.index);
                self.answer(session, reply, body, atomic);
            }
            Lookup::NoSession(reason) => self.respond(id, ClientResponse::Ended { session, reason }),
        }
    }

    fn log_command(
        &mut self,
        now: LocalTime,
        id: LinkId,
        header: CommandHeader,
        body: Option<&Bytes>,
        payload: Bytes,
    ) {
        let Some(attachment) = self.attachment(header.session) else { return };
        let (sequence, expected) = (header.sequence, attachment.logged.next());
        // An earlier sequence is in this leader's log. Its reply leaves when it is applied.
        if sequence < expected || attachment.dropped {
            return;
        }
        if sequence > expected {
            // One answer for each attempt of the client. The commands that follow the gap would only repeat it.
            let another = attachment.since_gap.is_none_or(|newest| sequence <= newest);
            attachment.since_gap = Some(sequence);
            if another {
                self.stats.gaps += 1;
                self.respond(id, ClientResponse::Gap { expected });
            }
            return;
        }
        attachment.since_gap = None;
        let refused = match self.admit_command(now, id, header, body) {
            Err(reason) => Some(reason),
            Ok(amounts) => match self.propose_payload(now, payload, None) {
                Ok(()) => {
                    amounts.into_iter().for_each(|amounts| self.count_entry(id, amounts));
                    None
                }
                // All links are about to learn of the new role.
                Err(Refused::NotLeader { .. } | Refused::StaleTerm) => return,
                Err(Refused::HandingOver) => {
                    if let Some(leader) = &mut self.leader {
                        leader.dropped = true;
                    }
                    if let Some(attachment) = self.attachment(header.session) {
                        attachment.dropped = true;
                    }
                    return;
                }
                Err(_) => Some(NotLogged::Busy),
            },
        };
        if let Some(reason) = refused {
            self.stats.not_logged += 1;
            self.respond(id, ClientResponse::NotLogged { sequence, reason });
        } else if let Some(attachment) = self.attachment(header.session) {
            attachment.logged = sequence;
        }
    }

    /// Decides whether a command may enter the log, or a skip if there is no body. Returns what it uses of its client's limits.
    fn admit_command(
        &mut self,
        now: LocalTime,
        id: LinkId,
        header: CommandHeader,
        body: Option<&Bytes>,
    ) -> Result<Option<Amounts>, NotLogged> {
        if let Some(body) = body {
            if body.len() > self.options.command_bytes {
                return Err(NotLogged::TooLarge);
            }
            self.authorize(id, Action::Command(header.session, body)).map_err(|_| NotLogged::Forbidden)?;
            self.lacks_level(body).map_or(Ok(()), Err)?;
            if !self.has_room_for(body) {
                self.stats.full_refused += 1;
                return Err(NotLogged::Full);
            }
        }
        if header.sequence.since(header.lowest_unanswered) >= self.options.window {
            return Err(NotLogged::Busy);
        }
        let limited = self.limit_command(now, id, header.session, body);
        limited.map_err(
            |limit| if self.links.knows_access(id) { NotLogged::Limit(limit) } else { NotLogged::Busy },
        )
    }

    fn keep_alive(&mut self, now: LocalTime, session: SessionId, alive: KeepAlive) {
        // The acknowledgement comes first: the session's contacts may count only after it.
        self.acknowledge(now, session, alive.acknowledged_event, Some(alive.lowest_unanswered));
        self.record_contact(now, session, Some(alive.contact));
    }

    fn close_session(&mut self, now: LocalTime, id: LinkId, session: SessionId) {
        if self.attachment(session).is_none_or(|attachment| attachment.closing) {
            return;
        }
        match self.propose(now, &SessionEntry::Close(Close { session }), None) {
            Ok(()) => {
                if let Some(attachment) = self.attachment(session) {
                    attachment.closing = true;
                }
            }
            Err(Refused::NotLeader { .. }) => self.respond(id, self.not_leader()),
            // The client repeats the request.
            Err(_) => {}
        }
    }

    pub(crate) fn propose(
        &mut self,
        now: LocalTime,
        entry: &SessionEntry,
        decided_in: Option<Term>,
    ) -> Result<(), Refused> {
        self.propose_payload(now, entry.encode(), decided_in)
    }

    /// Proposes an entry that this leader decided on. It is logged only in the leader's own term.
    pub(crate) fn propose_in_term(
        &mut self,
        now: LocalTime,
        entry: impl FnOnce(Term) -> SessionEntry,
    ) -> Result<(), Refused> {
        let Some(leader) = &self.leader else { return Err(Refused::NotLeader { leader: None }) };
        let term = leader.term;
        self.propose(now, &entry(term), Some(term))
    }

    fn propose_payload(
        &mut self,
        now: LocalTime,
        payload: Bytes,
        decided_in: Option<Term>,
    ) -> Result<(), Refused> {
        let Some(raft) = &mut self.raft else { return Err(Refused::NotLeader { leader: None }) };
        raft.propose(now, EntryKind::Session, payload, decided_in).map(|_| ())
    }

    /// Returns a session that this leader serves.
    fn attachment(&mut self, session: SessionId) -> Option<&mut Attachment> {
        self.leader.as_mut()?.attachments.get_mut(&session)
    }

    /// Returns the link on which a session's replies leave.
    pub(crate) fn link_of(&self, session: SessionId) -> Option<LinkId> {
        self.leader.as_ref()?.link_of(session)
    }

    /// An applied command did not continue its session's sequence. The client sends the commands from `expected` on again.
    pub(crate) fn on_gap(&mut self, session: SessionId, expected: Sequence) {
        let Some(attachment) = self.attachment(session) else { return };
        attachment.logged = expected.previous();
        attachment.since_gap = None;
        if let Some(id) = attachment.link {
            self.stats.gaps += 1;
            self.respond(id, ClientResponse::Gap { expected });
        }
    }

    /// Makes clients repeat the commands that were dropped during a leadership transfer. The transfer failed, and this server
    /// still leads.
    pub(crate) fn resume_commands(&mut self) {
        let mut dropped = Vec::new();
        for attachment in self.leader.iter_mut().flat_map(|leader| leader.attachments.values_mut()) {
            if core::mem::take(&mut attachment.dropped) {
                attachment.since_gap = None;
                dropped.extend(attachment.link.map(|id| (id, attachment.logged.next())));
            }
        }
        for (id, expected) in dropped {
            self.stats.resumed_after_hand_over += 1;
            self.respond(id, ClientResponse::Gap { expected });
        }
    }

    /// Reports the end of a session to its client. The link may carry another session afterwards.
    pub(crate) fn on_ended(&mut self, session: SessionId, reason: EndReason) {
        let attachment = self.leader.as_mut().and_then(|leader| leader.attachments.remove(&session));
        let Some(id) = attachment.and_then(|attachment| attachment.link) else { return };
        if let Some(client) = self.links.client_mut(id) {
            client.session = None;
            client.detached = true;
        }
        self.respond(id, ClientResponse::Ended { session, reason });
    }

    /// Sends all clients of an ended leadership to the next leader. Returns whether one of them waited for an answer.
    pub(crate) fn detach_all(&mut self, leader: Leader) -> bool {
        let mut waited = !leader.opening.is_empty();
        let response = self.not_leader();
        for (session, attachment) in leader.attachments {
            let applied = self.table.session(session).map_or(attachment.logged, |info| info.last_sequence);
            waited |= attachment.logged > applied || attachment.closing;
            let Some(id) = attachment.link else { continue };
            if let Some(client) = self.links.client_mut(id) {
                client.session = None;
                client.detached = true;
                waited |= client.reads > 0;
            }
            self.redirect_reads(id);
            self.respond(id, response.clone());
        }
        for (id, _) in leader.opening.into_values() {
            self.respond(id, response.clone());
        }
        waited
    }
}

//! The life cycle of the main and read connections: dialing, the handshake, opening or attaching the session,
//! dispatching frames, and closing.

use std::time::Duration;

use atomix_protocol::access::Denial;
use atomix_protocol::client::{Attach, ClientRequest, ClientResponse, KeepAlive, OpenSession, Seen};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::RefusalReason;
use atomix_protocol::text::brief;
use atomix_protocol::{Address, ClusterId, GroupId, LinkId, LocalTime, Sequence, relay, too_old};
use bytes::Bytes;

use super::closings::GIVE_UP;
use super::handshake::{self, HandshakeOutcome};
use super::link::{Link, LinkStage};
use super::{Core, Input, Output, Resend};
use crate::client::session::SessionEnd;

/// The initial pause before the read connection is redialed. The pause doubles up to `MAX_READER_PAUSE`.
const READER_PAUSE: Duration = Duration::from_millis(50);
const MAX_READER_PAUSE: Duration = Duration::from_millis(3_200);

/// Identifies either the main connection or the read connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkRole {
    Main,
    Reader,
}

impl Core {
    /// Returns whether the session is attached to the main connection and to the read connection, in that
    /// order.
    pub(super) fn bound(&self) -> (bool, bool) {
        let is_bound = |link: &Option<Link>| link.as_ref().is_some_and(Link::is_bound);
        (is_bound(&self.link), is_bound(&self.reader))
    }

    /// Returns the ID of the main connection if the session is attached to it.
    pub(super) fn bound_link(&self) -> Option<LinkId> {
        self.link.as_ref().filter(|link| link.is_bound()).map(|link| link.id)
    }

    pub(super) fn wants_reader(&self) -> bool {
        self.reader.is_none() && self.session.is_some() && self.options.read_from.is_some()
    }

    pub(super) fn dial_links(&mut self, now: LocalTime) {
        if self.link.is_none()
            && let Some(server) = self.server_to_dial(now)
        {
            let timeout = self.router.dial_timeout(&server).min(self.options.connect_timeout);
            self.link = Some(self.dial(server, now, timeout));
        }
        if self.wants_reader() && self.reader_at.is_some_and(|at| at <= now) {
            self.reader_at = None;
            if let Some(server) = self.options.read_from.clone() {
                self.reader = Some(self.dial(server, now, self.options.connect_timeout));
            }
        }
        self.advance_side_link(now);
        self.advance_spares(now);
    }

    pub(super) fn dial(&mut self, server: Address, now: LocalTime, timeout: Duration) -> Link {
        self.last_link += 1;
        let id = LinkId(self.last_link);
        self.outputs.push(Output::Dial(id, server.clone()));
        Link::new(id, server, now, timeout)
    }

    pub(super) fn on_dialed(&mut self, now: LocalTime, link: LinkId) {
        let Some(role) = self.role_of(link) else {
            return self.on_other_link_input(now, &Input::Dialed(link));
        };
        if self.link_mut(role).is_some_and(|link| link.stage == LinkStage::Dialing) {
            self.send_hello(now, role);
        }
    }

    pub(super) fn send_hello(&mut self, now: LocalTime, role: LinkRole) {
        let give_up = self.handshake_deadline(now, role);
        let Some(link) = self.link_mut(role) else { return };
        link.stage = LinkStage::Handshake;
        link.greeted = now;
        link.give_up = give_up;
        let id = link.id;
        let server = link.to.clone();
        self.send(id, &handshake::hello(self.expected_cluster(&server), self.options.attempt));
    }

    /// Returns the cluster that the server at this address must belong to, if that is known. The check is
    /// needed because an address that one server reported may lead to a different cluster from the client's
    /// network.
    pub(super) fn expected_cluster(&self, server: &Address) -> Option<ClusterId> {
        self.cluster.or(self.router.cluster_at(server))
    }

    pub(super) fn on_closed(&mut self, now: LocalTime, link: LinkId) {
        match self.role_of(link) {
            Some(LinkRole::Main) => {
                if let Some(leader) = self.link.as_ref().filter(|link| link.leads_directly()) {
                    self.router.lose_leader(&leader.to, self.failover_timeout());
                }
                let next = self.router.failed(now);
                self.count_closing();
                self.count_closing_of_queries(now, link, GIVE_UP);
                self.main_link_gone(now, next);
            }
            Some(LinkRole::Reader) => {
                self.count_closing_of_queries(now, link, GIVE_UP);
                self.read_link_gone(now);
            }
            None => self.on_other_link_input(now, &Input::Closed(link)),
        }
    }

    pub(super) fn on_frame(&mut self, now: LocalTime, link: LinkId, bytes: &Bytes) {
        let Some(role) = self.role_of(link) else {
            return self.on_other_link_input(now, &Input::Frame(link, bytes.clone()));
        };
        let frame = Frame::decode(bytes);
        if let Ok(Frame::Response(ClientResponse::MissingRight(missing))) = &frame {
            return self.on_missing_right(role, missing);
        }
        if role == LinkRole::Main {
            self.note_wait(now);
        }
        let stage = self.link_mut(role).map(|link| link.stage);
        match (stage, frame) {
            (Some(LinkStage::Handshake), Ok(frame)) => self.on_handshake(now, role, &frame),
            (Some(LinkStage::Binding | LinkStage::Bound), Ok(Frame::Response(response))) => match response {
                ClientResponse::Expelled(expelled) => self.on_expelled(expelled),
                ClientResponse::Invitation(invitation) if role == LinkRole::Main => {
                    // Ignore an invitation to open spare connections until the session is attached. If this
                    // connection was the main connection before, it may still deliver an invitation from an
                    // earlier term.
                    if stage == Some(LinkStage::Bound) {
                        self.on_invitation(now, invitation);
                    }
                }
                // A server that wins two elections in quick succession may announce itself twice.
                ClientResponse::Announcement(_) => {}
                response => {
                    self.on_response(now, role, response);
                    self.note_heard(now, role);
                }
            },
            (Some(LinkStage::Binding | LinkStage::Bound), Ok(Frame::Ping(token))) => {
                self.send(link, &Frame::Pong(token));
            }
            (Some(LinkStage::Relaying), Ok(frame)) => self.on_relay_answer(now, frame),
            // The frame is malformed, or isn't expected at this stage.
            _ => self.leave(now, role),
        }
    }

    /// Handles an input for a connection other than the main and read connections.
    fn on_other_link_input(&mut self, now: LocalTime, input: &Input) {
        let (Input::Dialed(id) | Input::Closed(id) | Input::Frame(id, _)) = *input else { return };
        match self.spares.position(id) {
            Some(position) => self.on_spare_input(now, position, input),
            None => self.on_side_link_input(now, id, input),
        }
    }

    /// Processes a server's response to the client's handshake.
    pub(super) fn on_handshake(&mut self, now: LocalTime, role: LinkRole, frame: &Frame) {
        let Some(server) = self.link_mut(role).map(|link| link.to.clone()) else { return };
        let outcome = handshake::evaluate(frame, self.expected_cluster(&server));
        if role == LinkRole::Main {
            self.note_answer(frame, outcome);
            if !matches!(frame, Frame::Hello(_)) {
                self.close_silent_link();
            }
        }
        match frame {
            _ if role == LinkRole::Reader => {}
            Frame::Response(ClientResponse::Denied(denial)) => return self.on_handshake_denied(now, *denial),
            Frame::Refusal(refusal) => self.outputs.push(Output::Refused(brief(&refusal.detail))),
            Frame::Hello(hello) if hello.is_too_old() => {
                self.outputs.push(Output::Refused(too_old::server(hello)))
            }
            // This server didn't deny access, so forget any earlier denial, which may have come from a server
            // with outdated ACL rules. Keep a denial that was caused by a limit, because each server has its
            // own limits.
            _ => self.denied = self.denied.filter(|(_, denial)| matches!(denial, Denial::Limit(_))),
        }
        let Some(link) = self.link_mut(role) else {
            return;
        };
        match (outcome, role) {
            (HandshakeOutcome::Accepted { cluster }, _) => {
                link.cluster = cluster;
                let id = link.id;
                match (frame, role) {
                    (Frame::Hello(hello), LinkRole::Main) => self.introduce(id, hello),
                    (Frame::Hello(hello), LinkRole::Reader) => link.server = hello.server,
                    _ => {}
                }
                let seen = Seen { index: self.seen, leadership: self.leadership };
                self.send(id, &Frame::Request(ClientRequest::Seen(seen)));
                self.bind(now, role);
            }
            (HandshakeOutcome::Foreign, LinkRole::Main) => {
                if self.router.is_lost(&server) && self.cluster.is_some() {
                    self.gave_up = true;
                    self.finish(SessionEnd::ClusterReplaced);
                } else {
                    self.leave(now, role);
                }
            }
            (HandshakeOutcome::Foreign, LinkRole::Reader) | (HandshakeOutcome::Rejected, _) => {
                self.leave(now, role)
            }
        }
    }

    /// Records what the server's response to the handshake reveals about the main connection and its address.
    fn note_answer(&mut self, frame: &Frame, outcome: HandshakeOutcome) {
        let Some(link) = &mut self.link else { return };
        match (frame, outcome) {
            (Frame::Hello(hello), HandshakeOutcome::Accepted { cluster }) => {
                link.server = hello.server;
                link.hello = Some(Box::new(hello.clone()));
                link.offers_relay = relay::is_offered(hello);
                if link.relays == 0 {
                    self.router.answered(&link.to, cluster, link.offers_relay);
                }
            }
            // The address is reachable. A relay wouldn't help, because the server would reject a relayed
            // client too.
            (Frame::Response(ClientResponse::Denied(_)), _) => {}
            (Frame::Refusal(refusal), _) if refusal.reason == RefusalReason::Busy => {}
            _ => return,
        }
        link.has_answered = true;
    }

    /// Asks the server to open the session, or to attach the existing session to this connection.
    fn bind(&mut self, now: LocalTime, role: LinkRole) {
        let give_up = self.handshake_deadline(now, role);
        let Some(link) = self.link_mut(role) else {
            return;
        };
        link.stage = LinkStage::Binding;
        link.give_up = give_up;
        let id = link.id;
        if role == LinkRole::Main {
            self.close_needless_spare();
            self.send_status_request(now);
        }
        let key = self.options.key;
        let request = match self.session {
            Some(session) => {
                let last_event = self.events.last();
                let read_only = role == LinkRole::Reader;
                ClientRequest::Attach(Attach { session, key, last_event, read_only })
            }
            None => {
                self.open_sent = true;
                ClientRequest::Open(OpenSession {
                    client: self.options.client,
                    attempt: self.options.attempt,
                    key,
                    timeout_ms: u64::try_from(self.options.session_timeout.as_millis()).unwrap_or(u64::MAX),
                })
            }
        };
        self.send(id, &Frame::Request(request));
    }

    /// Starts using the main connection, and sends all commands that are in flight and unanswered.
    pub(super) fn on_main_link_bound(&mut self, now: LocalTime, timeout_ms: u64) {
        self.timeout = Duration::from_millis(timeout_ms.max(1));
        let Some(link) = &mut self.link else {
            return;
        };
        link.stage = LinkStage::Bound;
        self.denied = None;
        self.cluster = self.cluster.or(link.cluster);
        self.outputs.extend(self.side_links.replaced.take().map(Output::Close));
        self.close_needless_spare();
        self.keep_alive(now);
        self.send_commands(now, Sequence::ZERO, self.window.last_submitted());
    }

    /// Sends a keep-alive if a connection is available. The caller must have read `now` before this call,
    /// because the session's validity is counted from that time.
    pub(super) fn keep_alive(&mut self, now: LocalTime) {
        if let Some(link) = self.bound_link().or(self.side_links.replaced) {
            self.send_keep_alive(now, link);
        }
    }

    /// Like [`Core::keep_alive`], but uses the given connection. The server ignores the keep-alive if the
    /// session isn't attached to that connection.
    pub(super) fn send_keep_alive(&mut self, now: LocalTime, link: LinkId) {
        let contact = self.contacts.begin(now, self.timeout);
        let lowest_unanswered = self.window.lowest_unanswered();
        let acknowledged_event = self.events.acknowledged();
        self.events.acknowledging();
        let keep_alive = KeepAlive { contact, acknowledged_event, lowest_unanswered };
        self.request(now, link, ClientRequest::KeepAlive(keep_alive));
        if let Some(link) = &mut self.link {
            link.probed();
        }
        // If the session is closing, repeat the close request after every keep-alive. A server that fails to
        // log that request doesn't tell the client.
        if let Some(closing) = &mut self.closing {
            closing.asked = false;
        }
    }

    /// Returns the time to send an extra keep-alive if a response on the main connection is still overdue by
    /// then.
    ///
    /// The leader may be holding back a response until other clients acknowledge its events. Confirming the
    /// keep-alive shows that the leader is still working.
    pub(super) fn next_probe(&self) -> Option<LocalTime> {
        self.link.as_ref()?.probe_at(self.response_timeout(LinkRole::Main))
    }

    pub(super) fn send_status_request(&mut self, now: LocalTime) {
        // A status request only requires a completed handshake, not a session.
        if self.status_wanted
            && let Some(link) = &self.link
            && matches!(link.stage, LinkStage::Binding | LinkStage::Bound)
        {
            let link = link.id;
            self.request(now, link, ClientRequest::Status);
        }
    }

    /// Sends a request that expects a response, and starts the connection's response timeout unless it is
    /// already running.
    pub(super) fn request(&mut self, now: LocalTime, link: LinkId, request: ClientRequest) {
        self.note_request(now, link);
        self.send(link, &Frame::Request(request));
    }

    pub(super) fn note_request(&mut self, now: LocalTime, link: LinkId) {
        if let Some(role) = self.role_of(link)
            && let Some(link) = self.link_mut(role)
        {
            link.asked(now);
        }
    }

    pub(super) fn send(&mut self, link: LinkId, frame: &Frame) {
        self.outputs.push(Output::Send(link, frame.encode(GroupId::DEFAULT)));
    }

    /// Closes the main or read connection as failed, and schedules the next attempt.
    pub(super) fn leave(&mut self, now: LocalTime, role: LinkRole) {
        let next = match role {
            LinkRole::Main => self.router.failed(now),
            LinkRole::Reader => now,
        };
        self.leave_until(now, role, next);
    }

    /// Closes the main or read connection. For the main connection, `next` is when to dial again.
    pub(super) fn leave_until(&mut self, now: LocalTime, role: LinkRole, next: LocalTime) {
        if let Some(link) = self.link_mut(role) {
            let id = link.id;
            self.outputs.push(Output::Close(id));
        }
        match role {
            LinkRole::Main => self.main_link_gone(now, next),
            LinkRole::Reader => self.read_link_gone(now),
        }
    }

    /// Cleans up after the main connection closed or stopped being the main connection. Schedules the next
    /// connection attempt for `next` or later.
    pub(super) fn main_link_gone(&mut self, now: LocalTime, mut next: LocalTime) {
        if let Some(link) = self.link.take() {
            let was_turned_away = link.has_answered && !link.is_bound() && now < link.give_up;
            if was_turned_away {
                next = next + self.router.backoff(now.since(link.dialed), self.timeout / 2);
            }
            self.queries.link_lost(now, link.id);
            self.note_end(now, &link);
            self.await_announcement(now, &link);
        }
        self.confirmation_time = None;
        if self.side_links.replaced.is_none() {
            self.contacts.pause();
        }
        self.events.pause();
        self.resend = Resend::default();
        // The request to close the session may have been lost with the connection, so send it again on the
        // next one.
        if let Some(closing) = &mut self.closing {
            closing.asked = false;
        }
        self.dial_at = Some(next);
    }

    fn read_link_gone(&mut self, now: LocalTime) {
        if let Some(link) = self.reader.take() {
            self.queries.link_lost(now, link.id);
        }
        self.avoid_reader(now);
        let pause = (READER_PAUSE * (1 << self.reader_failures.min(8))).min(MAX_READER_PAUSE);
        self.reader_failures = self.reader_failures.saturating_add(1);
        self.reader_at = Some(now + pause);
    }

    fn note_heard(&mut self, now: LocalTime, role: LinkRole) {
        let Some(link) = self.link_mut(role) else {
            return;
        };
        let id = link.id;
        let awaits = (role == LinkRole::Main && self.awaits_leader()) || self.queries.awaits_answer(id);
        if let Some(link) = self.link_mut(role) {
            link.heard(now, awaits);
        }
    }

    /// Returns whether the client is waiting for a response that can only arrive on the main connection.
    fn awaits_leader(&self) -> bool {
        let awaits_end = self.closing.as_ref().is_some_and(|closing| closing.asked);
        self.window.awaits_answer() || self.contacts.awaits_confirmation() || self.status_wanted || awaits_end
    }

    fn role_of(&self, link: LinkId) -> Option<LinkRole> {
        let is = |candidate: &Option<Link>| candidate.as_ref().is_some_and(|candidate| candidate.id == link);
        if is(&self.link) {
            Some(LinkRole::Main)
        } else if is(&self.reader) {
            Some(LinkRole::Reader)
        } else {
            None
        }
    }

    pub(super) fn link_mut(&mut self, role: LinkRole) -> Option<&mut Link> {
        match role {
            LinkRole::Main => self.link.as_mut(),
            LinkRole::Reader => self.reader.as_mut(),
        }
    }
}

//! Reaches the leader through a relay, and switches back to a direct connection when possible (S17).
//!
//! A *side connection* (`side_link` in the code) runs alongside the main connection, and tries the addresses
//! that the main connection skips. An address that silently drops packets therefore doesn't delay the
//! session. If a side connection finds a better route, it becomes the main connection.

use std::time::Duration;

use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::codec::Frame;
use atomix_protocol::relay::{Destination, MOST_RELAYS};
use atomix_protocol::text::brief;
use atomix_protocol::{Address, LinkId, LocalTime};

use super::connection::LinkRole;
use super::handshake::{self, HandshakeOutcome};
use super::link::{Link, LinkStage};
use super::{Core, Input, Output};

/// The pause between side connections while the client is searching for the leader.
const SEARCH_PAUSE: Duration = Duration::from_millis(250);
/// The initial pause between side connections while the client has a working relay. The pause doubles up to
/// `MAX_RELAYED_PAUSE`.
const RELAYED_PAUSE: Duration = Duration::from_secs(1);
const MAX_RELAYED_PAUSE: Duration = Duration::from_secs(30);

/// The state of a session's side connections. At most one is open at a time.
#[derive(Debug, Default)]
pub(super) struct SideLinks {
    pub(super) link: Option<Link>,
    /// The ID of the most recent side connection, unless it became the main connection.
    last: Option<LinkId>,
    /// The earliest time to dial the next side connection.
    next_at: LocalTime,
    /// The number of side connections that found no direct route to the leader while a relay was working.
    failures: u32,
    /// The relayed connection that a direct connection is replacing. The client keeps sending keep-alives on
    /// it until the session is attached to the new connection. That can take a while, because the leader
    /// doesn't attach sessions during a slow call to a resource (W1).
    pub(super) replaced: Option<LinkId>,
}

impl Core {
    /// Returns `true` if a connection was only probing for a direct route to the servers, or was a spare
    /// connection.
    ///
    /// If such a connection fails, the driver shouldn't report that as the reason why the client has no
    /// session.
    #[must_use]
    #[doc(alias = "is_side_link")]
    pub fn is_scout(&self, link: LinkId) -> bool {
        self.side_links.last == Some(link) || self.spares.failed == Some(link)
    }

    /// Returns the last server that said it isn't the leader, and the leader that it named, if any.
    #[doc(hidden)]
    #[must_use]
    pub fn last_redirect(&self) -> Option<(Address, Option<Address>)> {
        self.last_redirect.clone()
    }

    /// Handles a response saying that the server on the main connection isn't the leader. The client either
    /// asks that server to act as a relay, or moves on to another server.
    pub(super) fn on_not_leader(&mut self, now: LocalTime, leader: Option<Address>) {
        let failover_timeout = self.failover_timeout();
        let Some(link) = &mut self.link else { return };
        if link.leads_directly() {
            self.router.leave_leader(&link.to);
        }
        self.last_redirect = Some((link.to.clone(), leader.clone()));
        self.router.heard_of(leader.as_ref(), failover_timeout);
        // The server may report that the leader is at the same address that we just dialed. That address then
        // leads to one server from the client's network, and to another from inside the cluster.
        let is_misled = link.relays == 0 && leader.as_ref() == Some(&link.to);
        let needs_relay = is_misled || self.router.needs_relay(leader.as_ref());
        // Chain a second relay only if the first relaying server didn't know the leader. If it did, the
        // server that we reached is a former leader, and relaying through it would add an unnecessary hop.
        let may_extend = link.relays < MOST_RELAYS && link.leader.is_none() && leader.is_some();
        // A server won't relay a connection that was already used for a session. A former spare connection
        // may have been, so it doesn't count as unused.
        let is_unused = link.stage == LinkStage::Binding && !link.was_spare;
        let may_ask = link.offers_relay && is_unused && (link.relays == 0 || may_extend);
        if needs_relay && may_ask {
            link.stage = LinkStage::Relaying;
            link.relays += 1;
            link.leader = leader;
            link.give_up = now + self.router.attempt_timeout().min(self.options.handshake_timeout);
            let id = link.id;
            return self.send(id, &Frame::Request(ClientRequest::Relay(Destination::Leader)));
        }
        let gateway = self.router.reach.gateway().filter(|_| needs_relay && link.offers_relay);
        let hint = leader.map(|leader| gateway.cloned().unwrap_or(leader));
        let next = self.router.redirected(now, hint);
        self.leave_follower(now, next);
    }

    /// Handles a frame from a server that the client asked to act as a relay.
    pub(super) fn on_relay_answer(&mut self, now: LocalTime, frame: Frame) {
        match frame {
            Frame::Response(ClientResponse::RelayGranted) => self.send_hello(now, LinkRole::Main),
            Frame::Response(ClientResponse::Servers(servers)) => self.router.learn(servers),
            Frame::Response(ClientResponse::Denied(denial)) => self.on_handshake_denied(now, denial),
            Frame::Refusal(refusal) => {
                self.outputs.push(Output::Refused(brief(&refusal.detail)));
                self.leave(now, LinkRole::Main);
            }
            _ => self.leave(now, LinkRole::Main),
        }
    }

    /// Records which server the main connection goes to, and whether that server is acting as a relay. Called
    /// when a leader confirms a keep-alive, which proves that this route works.
    pub(super) fn record_route(&mut self) {
        let Some(link) = &self.link else { return };
        self.router.found_at(&link.to, link.relays > 0);
        if link.relays == 0 {
            self.side_links.failures = 0;
        }
    }

    /// Records what the loss of the main connection `link` reveals about the reachability of its address.
    pub(super) fn note_end(&mut self, now: LocalTime, link: &Link) {
        if !link.has_answered {
            self.router.reach.unanswered(&link.to, link.give_up <= now);
        } else if link.relays > 0 && !link.confirmed {
            self.router.reach.retry_leader();
        }
        self.side_links.next_at = self.side_links.next_at.min(now + SEARCH_PAUSE);
    }

    /// Returns the main connection if it is relayed and a leader has confirmed a keep-alive on it.
    fn relayed_link(&self) -> Option<&Link> {
        self.link.as_ref().filter(|link| link.confirmed && link.relays > 0)
    }

    /// Returns when the current side connection times out or, if there is none, when to dial the next one.
    pub(super) fn side_link_deadline(&self) -> Option<LocalTime> {
        if let Some(side_link) = &self.side_links.link {
            return Some(side_link.give_up);
        }
        let is_wanted = match &self.link {
            Some(link) if link.confirmed => link.relays > 0,
            _ => self.router.is_outside(),
        };
        is_wanted.then_some(self.side_links.next_at)
    }

    /// Times out the current side connection and dials the next one, if either is due.
    pub(super) fn advance_side_link(&mut self, now: LocalTime) {
        let is_due = |core: &Core| core.side_link_deadline().is_some_and(|at| at <= now);
        if !is_due(self) {
            return;
        }
        if let Some(side_link) = self.side_links.link.take() {
            self.end_side_link(now, &side_link, false);
            if !is_due(self) {
                return;
            }
        }
        let (leader, timeout) = match self.relayed_link() {
            // The relaying server may have connected us to a newer leader than the one that it reported, so
            // try the other addresses on every fourth attempt.
            Some(_) if self.side_links.failures % 4 == 3 => (None, self.options.connect_timeout),
            Some(link) => (link.leader.clone(), self.options.connect_timeout),
            None => (None, self.router.attempt_timeout().min(self.options.connect_timeout)),
        };
        let is_relayed = self.relayed_link().is_some();
        let Some(server) = leader.or_else(|| self.router.pick_for_side_link(is_relayed)) else {
            self.side_links.next_at = now + RELAYED_PAUSE;
            return;
        };
        let side_link = self.dial(server, now, timeout);
        self.side_links.last = Some(side_link.id);
        self.side_links.link = Some(side_link);
    }

    /// Handles an input for a side connection or a replaced relayed connection. Inputs for connections that
    /// the client already closed also end up here, and are ignored.
    pub(super) fn on_side_link_input(&mut self, now: LocalTime, id: LinkId, input: &Input) {
        if self.side_links.replaced == Some(id) {
            return self.on_replaced_link_input(id, input);
        }
        let Some(mut side_link) = self.side_links.link.take_if(|side_link| side_link.id == id) else {
            return;
        };
        let expected = self.expected_cluster(&side_link.to);
        match input {
            Input::Dialed(_) => {
                side_link.stage = LinkStage::Handshake;
                side_link.greeted = now;
                self.send(id, &handshake::hello(expected, self.options.attempt));
                self.side_links.link = Some(side_link);
            }
            Input::Frame(_, bytes)
                if let Ok(frame) = Frame::decode(bytes)
                    && matches!(handshake::evaluate(&frame, expected), HandshakeOutcome::Accepted { .. }) =>
            {
                self.on_side_link_answered(now, side_link, &frame);
            }
            _ => self.end_side_link(now, &side_link, false),
        }
    }

    /// Handles an input for a replaced connection. Only confirmations and pings matter, because the leader
    /// repeats everything else on the new main connection.
    fn on_replaced_link_input(&mut self, id: LinkId, input: &Input) {
        let Input::Frame(_, bytes) = input else {
            self.side_links.replaced = None;
            return self.contacts.pause();
        };
        match Frame::decode(bytes) {
            Ok(Frame::Response(ClientResponse::Confirmed { contact })) => {
                self.contacts.confirm(contact, self.timeout);
            }
            Ok(Frame::Ping(token)) => self.send(id, &Frame::Pong(token)),
            _ => {}
        }
    }

    /// Handles a successful handshake on a side connection. That connection replaces the main connection if
    /// it leads directly to the server that the client is reaching through a relay, or if the main connection
    /// hasn't received a response yet.
    fn on_side_link_answered(&mut self, now: LocalTime, mut side_link: Link, frame: &Frame) {
        let Frame::Hello(hello) = frame else { return };
        let is_shortcut = self.relayed_link().is_some_and(|link| link.server == hello.server);
        let is_faster = self.link.as_ref().is_none_or(|link| !link.has_answered);
        if self.closing.is_some() || !(is_shortcut || is_faster) {
            return self.end_side_link(now, &side_link, true);
        }
        if let Some(link) = &mut self.link {
            // The client is canceling this attempt, so don't record its address as unreachable.
            link.has_answered = true;
        }
        if is_shortcut {
            self.side_links.replaced = self.bound_link();
            self.main_link_gone(now, now);
        } else {
            self.leave_until(now, LinkRole::Main, now);
        }
        self.dial_at = None;
        self.side_links.last = None;
        // A direct connection that replaces a relayed one leads to the same leader, so the session shouldn't
        // be suspended during the switch.
        side_link.confirmed = is_shortcut;
        side_link.round_trip = now.since(side_link.greeted);
        self.link = Some(side_link);
        self.on_handshake(now, LinkRole::Main, frame);
    }

    fn end_side_link(&mut self, now: LocalTime, side_link: &Link, has_answered: bool) {
        self.outputs.push(Output::Close(side_link.id));
        self.router.reach.probed(&side_link.to, has_answered);
        let pause = if self.relayed_link().is_some() {
            let doublings = self.side_links.failures.min(8);
            self.side_links.failures = self.side_links.failures.saturating_add(1);
            (RELAYED_PAUSE * (1 << doublings)).min(MAX_RELAYED_PAUSE)
        } else if self.router.has_untried() {
            Duration::ZERO
        } else {
            SEARCH_PAUSE
        };
        self.side_links.next_at = now + pause;
    }
}

//! Reaching the leader through another server, and finding the direct way again (S17).
//!
//! A *scout* is a link beside the main one. It tries the addresses that the main link passes over, so that a
//! black hole delays nothing. If it finds a better way, it becomes the main link.

use std::time::Duration;

use atomix_protocol::client::ClientResponse;
use atomix_protocol::codec::Frame;
use atomix_protocol::relay::{Destination, MOST_RELAYS, RelayFrame};
use atomix_protocol::text::brief;
use atomix_protocol::{Address, LinkId, LocalTime};
use bytes::Bytes;

use super::connection::LinkRole;
use super::handshake::{self, HandshakeOutcome};
use super::link::{Link, LinkStage};
use super::{Core, Input, Output};

/// Pause between two scouts while the client searches for the leader.
const SEARCH_PAUSE: Duration = Duration::from_millis(250);
/// Pause between two scouts while a relay works. It doubles up to the longest pause.
const RELAYED_PAUSE: Duration = Duration::from_secs(1);
const MAX_RELAYED_PAUSE: Duration = Duration::from_secs(30);

/// The scouts of a session.
#[derive(Debug, Default)]
pub(super) struct Scouts {
    pub(super) link: Option<Link>,
    /// Id of the latest scout, unless it has become the main link.
    last: Option<LinkId>,
    /// Earliest time for the next one.
    next_at: LocalTime,
    /// Scouts that have found no direct way to the leader while a relay worked.
    failures: u32,
    /// The relayed link that a scout has replaced. It carries the keep-alives until the session is attached
    /// again, because the leader attaches no link during a slow call.
    pub(super) replaced: Option<LinkId>,
}

impl Core {
    /// Returns whether a link only looks for a direct way to the servers. Its failure is no reason why the
    /// client has no session.
    #[must_use]
    pub fn is_scout(&self, link: LinkId) -> bool {
        self.scouts.last == Some(link)
    }

    /// The server at the main link does not lead. The client asks it for a relay, or dials another one.
    pub(super) fn on_not_leader(&mut self, now: LocalTime, leader: Option<Address>) {
        let Some(link) = &mut self.link else { return };
        self.router.reach.heard_of(leader.as_ref());
        // If the leader's address has led to this server, it means something else in this client's network.
        let is_misled = link.relays == 0 && leader.as_ref() == Some(&link.to);
        let needs_relay = is_misled || self.router.needs_relay(leader.as_ref());
        // Only a relay that knew no leader is extended. Otherwise an earlier leader would stay in the way.
        let may_extend = link.relays < MOST_RELAYS && link.leader.is_none() && leader.is_some();
        let may_ask =
            link.offers_relay && link.stage == LinkStage::Binding && (link.relays == 0 || may_extend);
        if needs_relay && may_ask {
            link.stage = LinkStage::Relaying;
            link.relays += 1;
            link.leader = leader;
            link.give_up = now + self.router.attempt_timeout().min(self.options.handshake_timeout);
            self.outputs.push(Output::Send(link.id, RelayFrame::Request(Destination::Leader).encode()));
            return;
        }
        let gateway = self.router.reach.gateway().filter(|_| needs_relay && link.offers_relay);
        let hint = leader.map(|leader| gateway.cloned().unwrap_or(leader));
        let next = self.router.redirected(now, hint);
        self.leave_until(now, LinkRole::Main, next);
    }

    /// Handles a frame of the server that the client has asked for a relay.
    pub(super) fn on_relay_answer(&mut self, now: LocalTime, bytes: &Bytes) {
        if RelayFrame::decode(bytes) == Some(RelayFrame::Granted) {
            return self.greet(now, LinkRole::Main);
        }
        match Frame::decode(bytes) {
            Ok(Frame::Response(ClientResponse::Servers(servers))) => self.router.learn(servers),
            Ok(Frame::Response(ClientResponse::Denied(denial))) => self.on_handshake_denied(now, denial),
            Ok(Frame::Refusal(refusal)) => {
                self.outputs.push(Output::Refused(brief(&refusal.detail)));
                self.leave(now, LinkRole::Main);
            }
            _ => self.leave(now, LinkRole::Main),
        }
    }

    /// Notes the way of the main link, on which a leader has confirmed a keep-alive.
    pub(super) fn note_way(&mut self) {
        let Some(link) = &self.link else { return };
        self.router.found_at(&link.to, link.relays > 0);
        if link.relays == 0 {
            self.scouts.failures = 0;
        }
    }

    /// Notes what the end of the main link shows about its address.
    pub(super) fn note_end(&mut self, now: LocalTime, link: &Link) {
        if !link.has_answered {
            self.router.reach.unanswered(&link.to, link.give_up <= now);
        } else if link.relays > 0 && !link.confirmed {
            self.router.reach.relay_failed();
        }
        self.scouts.next_at = self.scouts.next_at.min(now + SEARCH_PAUSE);
    }

    /// Returns the main link, if it is relayed and works.
    fn relayed_link(&self) -> Option<&Link> {
        self.link.as_ref().filter(|link| link.confirmed && link.relays > 0)
    }

    /// Returns when the scout is given up, or when the next one is dialled.
    pub(super) fn scout_deadline(&self) -> Option<LocalTime> {
        if let Some(scout) = &self.scouts.link {
            return Some(scout.give_up);
        }
        let is_wanted = match &self.link {
            Some(link) if link.confirmed => link.relays > 0,
            _ => self.router.is_outside(),
        };
        is_wanted.then_some(self.scouts.next_at)
    }

    /// Gives the scout up, or dials the next one, if that is due.
    pub(super) fn advance_scout(&mut self, now: LocalTime) {
        let is_due = |core: &Core| core.scout_deadline().is_some_and(|at| at <= now);
        if !is_due(self) {
            return;
        }
        if let Some(scout) = self.scouts.link.take() {
            self.end_scout(now, &scout, false);
            if !is_due(self) {
                return;
            }
        }
        let (leader, time_limit) = match self.relayed_link() {
            // The relay may have led to a later leader than it had named.
            Some(_) if self.scouts.failures % 4 == 3 => (None, self.options.connect_timeout),
            Some(link) => (link.leader.clone(), self.options.connect_timeout),
            None => (None, self.router.attempt_timeout().min(self.options.connect_timeout)),
        };
        let is_relayed = self.relayed_link().is_some();
        let Some(server) = leader.or_else(|| self.router.pick_for_scout(is_relayed)) else {
            self.scouts.next_at = now + RELAYED_PAUSE;
            return;
        };
        let scout = self.dial(server, now, time_limit);
        self.scouts.last = Some(scout.id);
        self.scouts.link = Some(scout);
    }

    /// Handles an input of a link that is neither the main link nor the read link.
    pub(super) fn on_scout_input(&mut self, now: LocalTime, input: &Input) {
        let (Input::Dialed(id) | Input::Closed(id) | Input::Frame(id, _)) = *input else { return };
        if self.scouts.replaced == Some(id) {
            return self.on_replaced_link_input(id, input);
        }
        let Some(mut scout) = self.scouts.link.take_if(|scout| scout.id == id) else { return };
        let expected = self.expected_cluster(&scout.to);
        match input {
            Input::Dialed(_) => {
                scout.stage = LinkStage::Handshake;
                scout.greeted = now;
                self.send(id, &handshake::hello(expected, self.options.attempt));
                self.scouts.link = Some(scout);
            }
            Input::Frame(_, bytes)
                if let Ok(frame) = Frame::decode(bytes)
                    && matches!(handshake::evaluate(&frame, expected), HandshakeOutcome::Accepted { .. }) =>
            {
                self.on_scout_answered(now, scout, &frame);
            }
            _ => self.end_scout(now, &scout, false),
        }
    }

    /// Takes only confirmations from a replaced link. The leader repeats all else on the main link.
    fn on_replaced_link_input(&mut self, id: LinkId, input: &Input) {
        let Input::Frame(_, bytes) = input else {
            self.scouts.replaced = None;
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

    /// Makes a scout the main link, if it has reached the server behind the relay, or has been faster than
    /// the main link.
    fn on_scout_answered(&mut self, now: LocalTime, mut scout: Link, frame: &Frame) {
        let Frame::Hello(hello) = frame else { return };
        let is_shortcut = self.relayed_link().is_some_and(|link| link.server == hello.server);
        let is_faster = self.link.as_ref().is_none_or(|link| !link.has_answered);
        if self.closing.is_some() || !(is_shortcut || is_faster) {
            return self.end_scout(now, &scout, true);
        }
        if let Some(link) = &mut self.link {
            // Its attempt has not failed.
            link.has_answered = true;
        }
        if is_shortcut {
            self.scouts.replaced = self.bound_link();
            self.main_link_gone(now, now);
        } else {
            self.leave_until(now, LinkRole::Main, now);
        }
        self.dial_at = None;
        self.scouts.last = None;
        // The leader is the same, so the session is not suspended while it moves.
        scout.confirmed = is_shortcut;
        scout.round_trip = now.since(scout.greeted);
        self.link = Some(scout);
        self.on_handshake(now, LinkRole::Main, frame);
    }

    fn end_scout(&mut self, now: LocalTime, scout: &Link, has_answered: bool) {
        self.outputs.push(Output::Close(scout.id));
        self.router.reach.probed(&scout.to, has_answered);
        let pause = if self.relayed_link().is_some() {
            let doublings = self.scouts.failures.min(8);
            self.scouts.failures = self.scouts.failures.saturating_add(1);
            (RELAYED_PAUSE * (1 << doublings)).min(MAX_RELAYED_PAUSE)
        } else if self.router.has_untried() {
            Duration::ZERO
        } else {
            SEARCH_PAUSE
        };
        self.scouts.next_at = now + pause;
    }
}

//! Decides how long the client waits for a server.
//!
//! The client must leave a frozen server quickly, so that it finds the new leader before its session's
//! validity runs out. However, it should stay with a server that is only busy, because reconnecting would add
//! to the load. See `docs/internals/protocol/failover.md`.

use std::time::Duration;

use atomix_protocol::{LinkId, LocalTime};

use super::Core;
use super::connection::LinkRole;
use super::link::LinkStage;

/// The lower bound for the base response timeout.
const MIN_RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);
/// The upper bound for the base response timeout. The actual timeout can be longer if servers are slow or
/// unresponsive.
const MAX_RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// On a working main connection, the base response timeout is at most this value plus four round trips. That
/// is usually long enough for the servers to replace a frozen leader.
const NEAR_TIMEOUT: Duration = Duration::from_millis(360);
/// If the client notices a timeout more than this late, it is overloaded itself, and the response may have
/// arrived without being read yet.
pub(super) const OWN_DELAY: Duration = Duration::from_millis(50);

impl Core {
    /// Returns how long the client waits on a bound connection without receiving any response.
    ///
    /// The base value is a quarter of the session timeout, within fixed bounds, which leaves enough time to
    /// find the successor of a frozen leader. Reconnecting doesn't make a slow cluster faster, so the timeout
    /// doubles for each consecutive main connection that timed out, until it is eight times the base value.
    /// On the main connection, signs of a busy leader can also raise it to as much as half the session
    /// timeout.
    pub(super) fn response_timeout(&self, role: LinkRole) -> Duration {
        let usual = (self.timeout / 4).clamp(MIN_RESPONSE_TIMEOUT, MAX_RESPONSE_TIMEOUT);
        let Some(link) = self.link.as_ref().filter(|_| role == LinkRole::Main) else {
            return usual * (1 << self.unresponsive_links.min(3));
        };
        let limit = match (self.unresponsive_links, self.confirmation_time) {
            // Estimate the round-trip time from the handshake or the last keep-alive, whichever was faster.
            // That is usually the handshake, because a keep-alive may also have to wait for the next
            // heartbeat.
            (0, Some(time)) => usual.min(NEAR_TIMEOUT + time.min(link.round_trip) * 4),
            (links, _) => usual * (1 << links.min(3)),
        };
        let slow = self.confirmation_time.map_or(self.router.adaptive_timeout(), |time| time * 2);
        limit.max(slow.max(self.busy_leader.1).max(self.patience_with_leader()).min(self.timeout / 2))
    }

    /// If the search for the leader was slow, keeps the longer timeout from that search in effect for one
    /// more session timeout.
    ///
    /// Clients that find the leader later will slow it down further. If the earlier clients left it for that
    /// reason, they would all have to reconnect.
    pub(super) fn note_busy_leader(&mut self, now: LocalTime) {
        let adaptive_timeout = self.router.adaptive_timeout();
        if !adaptive_timeout.is_zero() {
            self.busy_leader = (now + self.timeout, adaptive_timeout);
        } else if self.busy_leader.0 <= now {
            self.busy_leader.1 = Duration::ZERO;
        }
    }

    /// Returns the timeout for each step of connecting to a new leader, which all clients are doing at the
    /// same time.
    pub(super) fn failover_timeout(&self) -> Duration {
        self.timeout / 4
    }

    /// Extends the timeout of a connection attempt that a busy server has queued. `wait` is the expected time
    /// in the queue.
    ///
    /// Even if the dial fails later, the server isn't considered unreachable, so the client won't ask for a
    /// relay to it.
    #[doc(hidden)]
    pub fn note_busy_dial(&mut self, now: LocalTime, id: LinkId, wait: Duration) {
        let Some(link) = self.link.as_mut().filter(|link| link.id == id) else { return };
        self.router.waited(now.since(link.dialed));
        link.has_answered = true;
        link.give_up = now + wait + self.router.attempt_timeout().min(self.options.connect_timeout);
    }

    pub(super) fn handshake_deadline(&self, now: LocalTime, role: LinkRole) -> LocalTime {
        let timeout = match role {
            LinkRole::Main => self.router.attempt_timeout().min(self.options.handshake_timeout),
            LinkRole::Reader => self.options.handshake_timeout,
        };
        now + timeout
    }

    /// Records how long the main connection waited for a frame during its setup, which feeds the adaptive
    /// timeout.
    pub(super) fn note_wait(&mut self, now: LocalTime) {
        let Some(link) = self.link.as_mut().filter(|link| !link.is_bound()) else { return };
        if link.stage == LinkStage::Handshake {
            link.round_trip = now.since(link.greeted);
        }
        self.router.waited(now.since(link.dialed));
    }

    /// Stops using the main and read connections if they have timed out.
    pub(super) fn give_up_links(&mut self, now: LocalTime) {
        if self.check_timeout(now, LinkRole::Main) {
            self.give_up_main_link(now);
        }
        if self.reader.is_some() && self.check_timeout(now, LinkRole::Reader) {
            self.leave(now, LinkRole::Reader);
        }
    }

    fn check_timeout(&mut self, now: LocalTime, role: LinkRole) -> bool {
        let timeout = self.response_timeout(role);
        self.link_mut(role).is_some_and(|link| link.check_timeout(now, timeout))
    }

    fn give_up_main_link(&mut self, now: LocalTime) {
        let Some(link) = &mut self.link else { return };
        let latest = link.dialed.max(link.greeted) + self.options.handshake_timeout;
        if link.is_bound() {
            self.unresponsive_links = self.unresponsive_links.saturating_add(1);
        } else if now.since(link.give_up) > OWN_DELAY && now < latest {
            self.router.waited(now.since(link.dialed));
            link.give_up = latest.min(now + self.router.adaptive_timeout());
            return;
        } else if link.stage != LinkStage::Dialing {
            // The server accepted the connection, so it may just be busy. Record the wait, which extends
            // later timeouts. A failure to connect doesn't count, because a dead machine says nothing about
            // the load on the other servers.
            self.router.waited(now.since(link.dialed));
        }
        if link.leads_directly() {
            self.router.leave_leader(&link.to);
        }
        link.has_timed_out = true;
        self.router.avoid(link.to.clone());
        self.leave_silent_link(now);
    }
}

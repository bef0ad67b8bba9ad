//! How long a client waits for a server. It must leave a frozen one soon, and must stay with a busy one.

use std::time::Duration;

use atomix_protocol::{LinkId, LocalTime};

use super::Core;
use super::connection::LinkRole;
use super::link::LinkStage;

/// Lower bound of the time that a server may leave a request without response.
const MIN_RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);
/// Upper bound of that time, until links have failed to respond.
const MAX_RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Replaces the maximum time if the leader is near, plus four round trips. By then the servers have usually
/// replaced a frozen leader.
const NEAR_TIMEOUT: Duration = Duration::from_millis(360);
/// A client that notices a timeout so much later is busy itself. It may not have read the answer yet.
pub(super) const OWN_DELAY: Duration = Duration::from_millis(50);

impl Core {
    /// Returns how long a server may leave a request without any response. This is a quarter of the session
    /// timeout, within bounds, so that the client leaves a hanging leader in time to find the next one. It
    /// doubles if other links did not respond either, because a new connection does not make a slow cluster
    /// faster. For the same reason, it grows after slow answers.
    pub(super) fn response_timeout(&self, role: LinkRole) -> Duration {
        let usual = (self.timeout / 4).clamp(MIN_RESPONSE_TIMEOUT, MAX_RESPONSE_TIMEOUT);
        let Some(link) = self.link.as_ref().filter(|_| role == LinkRole::Main) else {
            return usual * (1 << self.unresponsive_links.min(3));
        };
        let limit = match (self.unresponsive_links, self.confirmation_time) {
            // A keep-alive also waits for the next heartbeat, so the handshake shows the distance better.
            (0, Some(time)) => usual.min(NEAR_TIMEOUT + time.min(link.round_trip) * 4),
            (links, _) => usual * (1 << links.min(3)),
        };
        let slow = self.confirmation_time.map_or(self.router.adaptive_timeout(), |time| time * 2);
        limit.max(slow.max(self.busy_leader.1).max(self.patience_with_leader()).min(self.timeout / 2))
    }

    /// Keeps the timeout of a slow search for a session timeout. The clients that find the leader later make
    /// it slower still. If the first ones left it for that, they would all come again.
    pub(super) fn note_busy_leader(&mut self, now: LocalTime) {
        let adaptive_timeout = self.router.adaptive_timeout();
        if !adaptive_timeout.is_zero() {
            self.busy_leader = (now + self.timeout, adaptive_timeout);
        } else if self.busy_leader.0 <= now {
            self.busy_leader.1 = Duration::ZERO;
        }
    }

    /// Returns the time that a new leader gets for each step, because all clients connect to it at once.
    pub(super) fn failover_timeout(&self) -> Duration {
        self.timeout / 4
    }

    /// Keeps a dial that must `wait` for its turn at a live server. If the dial fails later, that server is
    /// still not unreachable, so the client asks for no relay to it.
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

    /// Notes how long the main link has waited for a frame before it is in use.
    pub(super) fn note_wait(&mut self, now: LocalTime) {
        let Some(link) = self.link.as_mut().filter(|link| !link.is_bound()) else { return };
        if link.stage == LinkStage::Handshake {
            link.round_trip = now.since(link.greeted);
        }
        self.router.waited(now.since(link.dialed));
    }

    /// Closes links that have exceeded their timeout.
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
            // A machine that is gone accepts no connection, and says nothing about the load of the others.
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

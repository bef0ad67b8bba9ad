//! The state of one connection to a server, including the detection of an unresponsive server.

use std::time::Duration;

use atomix_protocol::handshake::Hello;
use atomix_protocol::{Address, ClusterId, LinkId, LocalTime, ServerId};

/// The number of checks that must find a connection unresponsive before it can time out. Each check runs in a
/// separate iteration of the driver's loop.
///
/// Elapsed time isn't enough, because on a busy runtime, a response that has already arrived can take several
/// iterations to reach the core. The checks are scheduled within the last part of the response timeout, so
/// they only extend the timeout if the client is running late.
const SILENCE_CHECKS: u32 = 4;
/// The scheduled interval between two checks of an unresponsive connection.
const CHECK_PAUSE: Duration = Duration::from_millis(25);
/// The minimum interval between two checks. It is shorter than `CHECK_PAUSE` so that the small delays of
/// successive timers don't add up.
const MIN_CHECK_PAUSE: Duration = Duration::from_millis(20);

/// How far the setup of a connection has progressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LinkStage {
    /// The driver is establishing the connection.
    #[default]
    Dialing,
    /// The client sent its handshake and is waiting for the server's.
    Handshake,
    /// The client asked to open the session, or to attach it to this connection.
    Binding,
    /// The client asked the server to act as a relay. If the server agrees, the client repeats the handshake
    /// with the server behind it.
    Relaying,
    /// The session is attached, and the connection is ready for use.
    Bound,
}

/// A connection to a server.
#[derive(Debug, Default)]
pub(super) struct Link {
    pub(super) id: LinkId,
    pub(super) to: Address,
    pub(super) stage: LinkStage,
    /// The cluster that the server reported in its handshake.
    pub(super) cluster: Option<ClusterId>,
    /// The server ID from the handshake.
    pub(super) server: Option<ServerId>,
    /// The server's handshake. It is kept so that a spare connection can become the main connection without
    /// repeating the handshake.
    pub(super) hello: Option<Box<Hello>>,
    /// Whether this was a spare connection before it became the main connection, either because a new leader
    /// announced itself on it or because the old leader confirmed a keep-alive late.
    pub(super) was_spare: bool,
    /// Whether the client stopped using the connection because it timed out.
    pub(super) has_timed_out: bool,
    /// Whether the server supports acting as a relay.
    pub(super) offers_relay: bool,
    /// Whether a server of the cluster responded at the dialed address. Also set when the server is known to
    /// be busy or the client cancels the attempt, so that the address isn't recorded as unreachable.
    pub(super) has_answered: bool,
    /// The number of relays that the client requested on this connection.
    pub(super) relays: u8,
    /// The leader's address, according to the server that the client most recently asked to relay this
    /// connection.
    pub(super) leader: Option<Address>,
    /// When the client dialed the connection.
    pub(super) dialed: LocalTime,
    /// The time when the client most recently sent its handshake.
    pub(super) greeted: LocalTime,
    /// How long the server took to respond to the client's handshake.
    pub(super) round_trip: Duration,
    /// The deadline for the current stage. Unused once the connection is bound.
    pub(super) give_up: LocalTime,
    /// The time when the client started waiting for a response, which is reset whenever a response arrives.
    /// `None` if no response is outstanding.
    pub(super) silent_since: Option<LocalTime>,
    /// Whether a keep-alive was sent since the last response. A working server confirms a keep-alive even
    /// while it has to hold back another response.
    pub(super) probed: bool,
    /// The number of checks that found the connection unresponsive since the last response.
    pub(super) checks: u32,
    /// The earliest time for the next check.
    pub(super) next_check: LocalTime,
    /// Whether a keep-alive was confirmed on this connection, which proves that the server is a leader with a
    /// quorum. If a direct connection replaces a relayed connection to the same server, it inherits this
    /// flag.
    pub(super) confirmed: bool,
}

impl Link {
    pub(super) fn new(id: LinkId, to: Address, dialed: LocalTime, timeout: Duration) -> Self {
        Link { id, to, dialed, give_up: dialed + timeout, ..Link::default() }
    }

    /// Returns the new state of this main connection after it becomes a spare connection.
    pub(super) fn as_spare(&self, now: LocalTime) -> Link {
        Link {
            hello: self.hello.clone(),
            round_trip: self.round_trip,
            greeted: now,
            ..Link::new(self.id, self.to.clone(), now, Duration::ZERO)
        }
    }

    pub(super) fn is_bound(&self) -> bool {
        self.stage == LinkStage::Bound
    }

    /// Returns whether a leader confirmed a keep-alive on this connection, and no relay is involved.
    pub(super) fn leads_directly(&self) -> bool {
        self.confirmed && self.relays == 0
    }

    /// Records that the client sent a request that needs a response.
    pub(super) fn asked(&mut self, now: LocalTime) {
        self.silent_since.get_or_insert(now);
    }

    /// Records that the client sent a keep-alive.
    pub(super) fn probed(&mut self) {
        self.probed = true;
    }

    /// Records that a response arrived. `awaits` says whether other responses are still outstanding.
    pub(super) fn heard(&mut self, now: LocalTime, awaits: bool) {
        self.silent_since = awaits.then_some(now);
        self.probed = false;
        self.checks = 0;
    }

    /// Returns when to probe an unresponsive server with a keep-alive. This is halfway through the timeout,
    /// so that the confirmation has time to arrive.
    pub(super) fn probe_at(&self, response_timeout: Duration) -> Option<LocalTime> {
        if !self.is_bound() || self.probed {
            return None;
        }
        self.silent_since.map(|since| since + response_timeout / 2)
    }

    /// Returns when [`Link::check_timeout`] must next be called if no response arrives first.
    pub(super) fn deadline(&self, response_timeout: Duration) -> Option<LocalTime> {
        if !self.is_bound() {
            return Some(self.give_up);
        }
        let wait = response_timeout.saturating_sub(CHECK_PAUSE * (SILENCE_CHECKS - self.checks));
        self.silent_since.map(|since| self.next_check.max(since + wait))
    }

    /// Returns whether the connection has timed out. A bound connection times out only after `SILENCE_CHECKS`
    /// earlier calls also found it unresponsive.
    pub(super) fn check_timeout(&mut self, now: LocalTime, response_timeout: Duration) -> bool {
        if self.deadline(response_timeout).is_none_or(|at| now < at) {
            return false;
        }
        if !self.is_bound() || self.checks == SILENCE_CHECKS {
            return true;
        }
        self.checks += 1;
        self.next_check = now + MIN_CHECK_PAUSE;
        false
    }
}

//! State of one link to a server.

use std::time::Duration;

use atomix_protocol::handshake::Hello;
use atomix_protocol::{Address, ClusterId, LinkId, LocalTime, ServerId};

/// Number of turns in which the client must find a link silent, before the turn that gives it up.
///
/// Time alone proves nothing: on a busy runtime, an answer that has arrived needs several turns to reach the
/// core. The checks fill the end of the response timeout, so they delay only a client that is late for them.
const SILENCE_CHECKS: u32 = 4;
/// Planned time between two of those turns.
const CHECK_PAUSE: Duration = Duration::from_millis(25);
/// Minimum time between them. Every timer is slightly late, and those delays must not add up.
const MIN_CHECK_PAUSE: Duration = Duration::from_millis(20);

/// Progress of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LinkStage {
    /// The driver is connecting.
    #[default]
    Dialing,
    /// The client has sent its handshake.
    Handshake,
    /// The client has sent the request to open the session or to attach the link.
    Binding,
    /// The client has asked the server for a relay. The handshake with the next server follows.
    Relaying,
    /// The link is in use.
    Bound,
}

/// One link.
#[derive(Debug, Default)]
pub(super) struct Link {
    pub(super) id: LinkId,
    pub(super) to: Address,
    pub(super) stage: LinkStage,
    /// Cluster that the server reported in its handshake.
    pub(super) cluster: Option<ClusterId>,
    /// Id of that server.
    pub(super) server: Option<ServerId>,
    /// The server's handshake, which holds for each use of a spare.
    pub(super) hello: Option<Box<Hello>>,
    /// Whether the link was a spare, on which a leader has announced itself or has confirmed a keep-alive late.
    pub(super) was_spare: bool,
    /// Whether the client gives the link up for its silence.
    pub(super) has_timed_out: bool,
    /// Whether that server understands a request for a relay.
    pub(super) offers_relay: bool,
    /// Whether that server can answer linearizable reads as a follower.
    pub(super) has_read_index: bool,
    /// Whether a server of the cluster has answered at the dialled address.
    pub(super) has_answered: bool,
    /// Number of relays that the client has asked for on this link.
    pub(super) relays: u8,
    /// The leader's address, as the last of these relays has named it.
    pub(super) leader: Option<Address>,
    /// When the client dialled the link.
    pub(super) dialed: LocalTime,
    /// When the client last sent its handshake.
    pub(super) greeted: LocalTime,
    /// Time that the answer to that handshake took.
    pub(super) round_trip: Duration,
    /// Timeout of the current stage, until the link is in use.
    pub(super) give_up: LocalTime,
    /// Since when a request has had no response of any kind.
    pub(super) silent_since: Option<LocalTime>,
    /// Whether a keep-alive was sent since then. A working server answers it even while it must hold back
    /// another reply.
    pub(super) probed: bool,
    /// Number of checks that have found this silence.
    pub(super) checks: u32,
    /// Earliest time of the next check.
    pub(super) next_check: LocalTime,
    /// Whether a keep-alive was confirmed on the link: its server is the leader, and a quorum follows it.
    /// A direct link that replaces a relayed one to the same server inherits this.
    pub(super) confirmed: bool,
}

impl Link {
    pub(super) fn new(id: LinkId, to: Address, dialed: LocalTime, timeout: Duration) -> Self {
        Link { id, to, dialed, give_up: dialed + timeout, ..Link::default() }
    }

    /// Returns what a spare keeps of a former main link.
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

    /// Returns whether the link has reached a leader without a relay.
    pub(super) fn leads_directly(&self) -> bool {
        self.confirmed && self.relays == 0
    }

    /// Notes that a request was sent that needs an answer.
    pub(super) fn asked(&mut self, now: LocalTime) {
        self.silent_since.get_or_insert(now);
    }

    /// Notes that a keep-alive was sent.
    pub(super) fn probed(&mut self) {
        self.probed = true;
    }

    /// Notes that a frame has arrived. `awaits` states whether other answers are still missing.
    pub(super) fn heard(&mut self, now: LocalTime, awaits: bool) {
        self.silent_since = awaits.then_some(now);
        self.probed = false;
        self.checks = 0;
    }

    /// Returns when to send a keep-alive, so that its answer arrives before the link is given up.
    pub(super) fn probe_at(&self, response_timeout: Duration) -> Option<LocalTime> {
        if !self.is_bound() || self.probed {
            return None;
        }
        self.silent_since.map(|since| since + response_timeout / 2)
    }

    /// Returns when [`Link::check_timeout`] is due if no further frame arrives.
    pub(super) fn deadline(&self, response_timeout: Duration) -> Option<LocalTime> {
        if !self.is_bound() {
            return Some(self.give_up);
        }
        let wait = response_timeout.saturating_sub(CHECK_PAUSE * (SILENCE_CHECKS - self.checks));
        self.silent_since.map(|since| self.next_check.max(since + wait))
    }

    /// Counts a check of the silence if one is due. Returns whether the link has timed out.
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

//! The share of requests that each consumer of a name gets. It follows the consumer's answers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::bus::handle::limits::SENT_BYTES;
use crate::legacy::LEGACY_QUEUE;

/// Smallest window of a consumer whose last request was answered.
const MIN_HEALTHY_WINDOW: usize = 4;
/// Pause after a refusal, in which the consumer gets no requests at all.
const PAUSE: Duration = Duration::from_millis(50);
/// Time after a refusal in which other consumers are preferred, unless this one reports that it is ready.
const REFUSING: Duration = Duration::from_secs(5);
/// Time after a lost request in which other consumers are preferred. It doubles with each further loss.
const FAILING: Duration = Duration::from_secs(1);
const DOUBLINGS: u32 = 4;

/// How well a consumer works. Requests go only to the best consumers of their name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    Working,
    /// Its next answer is overdue.
    Stalled,
    /// It has refused or lost a request, and has not answered since.
    Failing,
    Unreachable,
}

/// What this client knows of the connection to a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Peer {
    Unreachable,
    /// There is no connection yet.
    Unknown,
    /// The place knows no flow control.
    Legacy,
    Current,
}

/// The consumers of one name at one place.
#[derive(Debug, Default)]
pub(super) struct Share {
    pub(super) place: u64,
    pub(super) address: Arc<str>,
    /// The unanswered requests, each with its bytes. They are zero once the consumer is known to have taken
    /// it.
    unanswered: BTreeMap<u64, usize>,
    /// Invariant: the sum of `unanswered`.
    bytes: usize,
    /// Unanswered requests at which other consumers are preferred. It is 1 until the consumer has answered.
    window: usize,
    /// When the next answer is overdue. A request that is withdrawn does not reset it.
    due: Option<Duration>,
    /// Time from one answer until the next is overdue.
    overdue_after: Duration,
    answered_at: Duration,
    paused_until: Duration,
    refusing_until: Duration,
    failing_until: Duration,
    /// Losses since the last answer.
    losses: u32,
    /// Whether the place was probed since its last request.
    is_probed: bool,
    /// Whether a recall has brought no request back so far.
    is_recalled: bool,
}

impl Share {
    pub(super) fn new(place: u64, address: Arc<str>) -> Self {
        Share { place, address, window: 1, ..Share::default() }
    }

    pub(super) fn assign(&mut self, now: Duration, number: u64, bytes: usize, overdue_after: Duration) {
        // After a rest, the consumer may have stopped meanwhile.
        if self.unanswered.is_empty() && self.answered_at + self.overdue_after < now {
            self.window = self.window.min(MIN_HEALTHY_WINDOW);
        }
        self.unanswered.insert(number, bytes);
        self.bytes += bytes;
        self.overdue_after = overdue_after;
        self.due = self.due.or(Some(now + overdue_after));
        self.is_probed = false;
        self.is_recalled = false;
    }

    /// Removes a request without judging the consumer.
    pub(super) fn remove(&mut self, number: u64) {
        self.bytes -= self.unanswered.remove(&number).unwrap_or(0);
    }

    /// Notes a sign of work: an answer, also a late one, or a new connection.
    pub(super) fn progressed(&mut self, now: Duration) {
        self.due = (!self.unanswered.is_empty()).then(|| now + self.overdue_after);
        self.refusing_until = Duration::ZERO;
    }

    /// Notes an answer. The window grows while requests wait for it, and shrinks when it is unused.
    pub(super) fn answered(&mut self, now: Duration, has_backlog: bool) {
        self.progressed(now);
        self.answered_at = now;
        self.failing_until = Duration::ZERO;
        self.losses = 0;
        if has_backlog {
            self.window += 2;
        } else if self.unanswered.is_empty() {
            self.window /= 2;
        }
        self.window = self.window.max(MIN_HEALTHY_WINDOW);
    }

    /// Notes that a request came back unhandled.
    pub(super) fn refused(&mut self, now: Duration) {
        self.paused_until = now + PAUSE;
        self.refusing_until = now + REFUSING;
        self.is_recalled = false;
        self.distrust();
    }

    /// Notes that a request has timed out, or that the consumer has dropped it.
    pub(super) fn lost(&mut self, now: Duration) {
        if self.failing_until <= now {
            self.failing_until = now + FAILING * (1 << self.losses);
            self.losses = DOUBLINGS.min(self.losses + 1);
        }
        self.distrust();
    }

    /// Notes that a caller has stopped waiting. That counts against the consumer only if it is overdue.
    pub(super) fn withdrawn(&mut self, now: Duration) {
        if self.due.is_some_and(|due| due <= now) {
            self.lost(now);
        }
    }

    /// Notes that the consumer has taken all requests of this client, and waits for more.
    pub(super) fn ready(&mut self) {
        for bytes in self.unanswered.values_mut() {
            *bytes = 0;
        }
        self.bytes = 0;
        self.paused_until = Duration::ZERO;
        self.refusing_until = Duration::ZERO;
    }

    /// Forgets the probes that were due before the place could get any.
    pub(super) fn probe_again(&mut self) {
        self.is_probed = false;
        self.is_recalled = false;
    }

    fn distrust(&mut self) {
        self.window = 1;
        self.due = self.due.filter(|_| !self.unanswered.is_empty());
    }

    fn is_stalled(&self, now: Duration) -> bool {
        !self.unanswered.is_empty() && self.due.is_some_and(|due| due <= now)
    }

    fn health(&self, now: Duration, peer: Peer) -> Health {
        if peer == Peer::Unreachable {
            Health::Unreachable
        } else if now < self.refusing_until.max(self.failing_until) {
            Health::Failing
        } else if self.is_stalled(now) {
            Health::Stalled
        } else {
            Health::Working
        }
    }

    /// Returns whether the consumer's queue has room for a further request.
    fn has_capacity(&self, now: Duration, peer: Peer) -> bool {
        let fits_legacy_queue = self.bytes < SENT_BYTES && self.unanswered.len() < LEGACY_QUEUE;
        self.paused_until <= now
            && match peer {
                Peer::Current => self.bytes < SENT_BYTES,
                // A legacy consumer may have taken all requests, and can't report that.
                Peer::Legacy => fits_legacy_queue || self.is_stalled(now) && self.refusing_until <= now,
                Peer::Unknown | Peer::Unreachable => fits_legacy_queue,
            }
    }
}

/// Where a request goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// To the share at this position.
    Share(usize),
    /// It waits for room.
    Later,
    /// No consumer is left to try.
    None,
}

/// The consumers of a name, and the requests that wait for one.
#[derive(Debug, Default)]
pub(super) struct Service {
    pub(super) shares: Vec<Share>,
    /// Position of the share that is next among equals.
    next_share: usize,
    /// Requests without a consumer, oldest first.
    pub(super) waiting: BTreeSet<u64>,
    /// The earliest time at which the core looks at this name again.
    pub(super) alarm: Option<Duration>,
}

impl Service {
    pub(super) fn share(&mut self, place: u64) -> Option<&mut Share> {
        self.shares.iter_mut().find(|share| share.place == place)
    }

    /// Returns whether requests that `place` could have wait here, or at another consumer that has stalled.
    pub(super) fn has_backlog(&self, now: Duration, place: u64) -> bool {
        !self.waiting.is_empty()
            || self.shares.iter().any(|share| share.place != place && share.is_stalled(now))
    }

    /// Returns the place of the healthiest consumer that is connected.
    pub(super) fn healthiest(&self, now: Duration, is_connected: impl Fn(u64) -> bool) -> Option<u64> {
        let connected = self.shares.iter().filter(|share| is_connected(share.place));
        connected.min_by_key(|share| share.health(now, Peer::Current)).map(|share| share.place)
    }

    /// Chooses among the healthiest consumers the one with the fewest unanswered requests. Equal ones take
    /// turns.
    ///
    /// Windows limit the requests that a consumer takes with it if it stops. They hold back no request that
    /// `is_overdue`, unless the consumer has yet to answer.
    pub(super) fn choose(
        &mut self,
        now: Duration,
        tried: &BTreeSet<u64>,
        is_overdue: bool,
        peer: impl Fn(u64) -> Peer,
    ) -> Choice {
        let count = self.shares.len();
        let in_turn = (0..count).map(|step| (self.next_share + step) % count);
        let untried =
            in_turn.map(|at| (at, &self.shares[at])).filter(|(_, share)| !tried.contains(&share.place));
        let ranks = untried.map(|(at, share)| {
            let peer = peer(share.place);
            let health = share.health(now, peer);
            let load = share.unanswered.len();
            let ignores_window = count == 1 || health != Health::Working || is_overdue && share.window > 1;
            let is_open = share.has_capacity(now, peer) && (ignores_window || load < share.window);
            ((health, !is_open, load), at)
        });
        match ranks.min_by_key(|(rank, _)| *rank) {
            Some(((_, false, _), at)) => {
                self.next_share = at + 1;
                Choice::Share(at)
            }
            Some(_) => Choice::Later,
            None => Choice::None,
        }
    }

    /// Returns the places to probe now, each with the number of requests that it is to give back.
    pub(super) fn probes(&mut self, now: Duration, peer: impl Fn(u64) -> Peer) -> Vec<(u64, usize)> {
        let needs_probe = |share: &Share| share.is_stalled(now) || share.bytes >= SENT_BYTES;
        if !self.shares.iter().any(needs_probe) {
            return Vec::new();
        }
        let working = self.shares.iter().filter(|share| {
            let peer = peer(share.place);
            share.health(now, peer) == Health::Working && share.has_capacity(now, peer)
        });
        let room: usize = working.map(|share| share.window.saturating_sub(share.unanswered.len())).sum();
        let mut probes = Vec::new();
        for share in self.shares.iter_mut().filter(|share| needs_probe(share)) {
            let recall = if share.is_stalled(now) && !share.is_recalled { room } else { 0 };
            if recall > 0 || !share.is_probed {
                probes.push((share.place, recall));
                share.is_probed = true;
                share.is_recalled |= recall > 0;
            }
        }
        probes
    }

    /// Returns the next time at which a consumer stalls, or may get requests again.
    pub(super) fn next_change(&self, now: Duration) -> Option<Duration> {
        if self.waiting.is_empty() && self.shares.iter().all(|share| share.unanswered.is_empty()) {
            return None;
        }
        let changes = self.shares.iter().flat_map(|share| {
            [share.due.unwrap_or_default(), share.paused_until, share.refusing_until, share.failing_until]
        });
        changes.filter(|at| *at > now).min()
    }
}

//! Balances requests across the consumers of a name, based on how they respond.
//!
//! A `Share` tracks one client's consumers for one name, which this module treats as a single consumer. Its
//! *window* is a soft limit on the number of unanswered requests that the consumer has. The window grows as
//! the consumer responds while other requests are waiting, so fast consumers get more requests.
//!
//! A consumer is *stalled* if its next response is overdue. We then *probe* it, and may *recall* its queued
//! requests to send them to another consumer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::bus::handle::limits::{SENT_BEFORE_OFFER, SENT_BYTES};

/// A consumer that responded to its last request is allowed at least this many unanswered requests.
const MIN_HEALTHY_WINDOW: usize = 4;
/// How long a consumer gets no requests at all after it rejects one.
const PAUSE: Duration = Duration::from_millis(50);
/// After a consumer rejects a request, we prefer other consumers for this long. The penalty ends early if the
/// consumer responds or reports that it is ready.
const REFUSING: Duration = Duration::from_secs(5);
/// After a consumer drops a request or lets it time out, we prefer other consumers for this long. The time
/// doubles for each consecutive penalty, up to `DOUBLINGS` times.
const FAILING: Duration = Duration::from_secs(1);
const DOUBLINGS: u32 = 4;

/// A consumer's health, ordered from best to worst. Requests go only to the healthiest consumers of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    Working,
    /// The consumer's next response is overdue.
    Stalled,
    /// The consumer recently rejected or lost a request, and its penalty hasn't ended yet.
    Failing,
    Unreachable,
}

/// The state of this client's connection to another client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Peer {
    Unreachable,
    /// No connection has been established yet.
    Unknown,
    /// The other client's `Frame::OFFER` hasn't arrived yet, so the connection has no flow control.
    BeforeOffer,
    Current,
}

/// Tracks the load and health of the consumers that one client has registered under one name.
#[derive(Debug, Default)]
pub(super) struct Share {
    pub(super) place: u64,
    pub(super) address: Arc<str>,
    /// Maps the number of each unanswered request to its size. The size is set to zero once we know that the
    /// consumer took the request from its queue.
    unanswered: BTreeMap<u64, usize>,
    /// The sum of the sizes in `unanswered`.
    bytes: usize,
    /// The soft limit on unanswered requests. Once it is reached, new requests normally wait or go to other
    /// consumers. The window is 1 until the consumer responds, and drops back to 1 if a request is rejected,
    /// is dropped or times out.
    window: usize,
    /// The time when the next response becomes overdue. Abandoning a request doesn't reset this time.
    due: Option<Duration>,
    /// How long the consumer can go without responding before it counts as stalled.
    overdue_after: Duration,
    answered_at: Duration,
    paused_until: Duration,
    refusing_until: Duration,
    failing_until: Duration,
    /// The number of penalties for lost requests since the last response, capped at `DOUBLINGS`.
    losses: u32,
    /// Whether we probed the consumer since we last assigned it a request.
    is_probed: bool,
    /// Whether we asked the consumer to return its queued requests, and none has come back yet.
    is_recalled: bool,
}

impl Share {
    pub(super) fn new(place: u64, address: Arc<str>) -> Self {
        Share { place, address, window: 1, ..Share::default() }
    }

    pub(super) fn assign(&mut self, now: Duration, number: u64, bytes: usize, overdue_after: Duration) {
        // Shrink the window after an idle period, because the consumer may have stopped working in the
        // meantime.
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

    /// Removes a request without affecting the consumer's health.
    pub(super) fn remove(&mut self, number: u64) {
        self.bytes -= self.unanswered.remove(&number).unwrap_or(0);
    }

    /// Resets the deadline for the next response, and ends any penalty for a rejected request.
    ///
    /// Called when the consumer responds, when a connection to it opens or closes, and when a request is
    /// redirected because it had no consumer or couldn't be reached.
    pub(super) fn progressed(&mut self, now: Duration) {
        self.due = (!self.unanswered.is_empty()).then(|| now + self.overdue_after);
        self.refusing_until = Duration::ZERO;
    }

    /// Records a response. If `has_backlog` is set, raises the limit on unanswered requests (the window).
    /// Otherwise, lowers the limit if the consumer has no requests left.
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

    /// Records that a request came back without being handled, because it was rejected or recalled.
    pub(super) fn refused(&mut self, now: Duration) {
        self.paused_until = now + PAUSE;
        self.refusing_until = now + REFUSING;
        self.is_recalled = false;
        self.distrust();
    }

    /// Records that a request was *lost*, meaning that it timed out or the consumer dropped it without
    /// responding.
    pub(super) fn lost(&mut self, now: Duration) {
        if self.failing_until <= now {
            self.failing_until = now + FAILING * (1 << self.losses);
            self.losses = DOUBLINGS.min(self.losses + 1);
        }
        self.distrust();
    }

    /// Records that the application abandoned a request. The request counts as lost only if the consumer's
    /// response was already overdue.
    pub(super) fn withdrawn(&mut self, now: Duration) {
        if self.due.is_some_and(|due| due <= now) {
            self.lost(now);
        }
    }

    /// Records that the consumer took all of this client's requests from its queue, and is ready for more.
    pub(super) fn ready(&mut self) {
        for bytes in self.unanswered.values_mut() {
            *bytes = 0;
        }
        self.bytes = 0;
        self.paused_until = Duration::ZERO;
        self.refusing_until = Duration::ZERO;
    }

    /// Allows the consumer to be probed again. This is needed because a probe is skipped if we don't yet know
    /// that the other client supports probes.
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

    /// Returns whether the consumer's queue can accept another request.
    fn has_capacity(&self, now: Duration, peer: Peer) -> bool {
        let fits_without_offer = self.bytes < SENT_BYTES && self.unanswered.len() < SENT_BEFORE_OFFER;
        self.paused_until <= now
            && match peer {
                Peer::Current => self.bytes < SENT_BYTES,
                // Without flow control, the consumer can't report that it emptied its queue, so try sending
                // more once it stalls.
                Peer::BeforeOffer => fits_without_offer || self.is_stalled(now) && self.refusing_until <= now,
                Peer::Unknown | Peer::Unreachable => fits_without_offer,
            }
    }
}

/// The result of choosing a consumer for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// Send the request to the consumer at this index in `Service::shares`.
    Share(usize),
    /// The request must wait until a consumer has capacity.
    Later,
    /// No consumer is left to try.
    None,
}

/// All consumers of one name, and the requests that are waiting to be assigned to one of them.
#[derive(Debug, Default)]
pub(super) struct Service {
    pub(super) shares: Vec<Share>,
    /// The index in `shares` of the consumer that wins the next tie, so that equally good consumers are used
    /// round-robin.
    next_share: usize,
    /// The numbers of the requests that aren't assigned to a consumer yet, oldest first.
    pub(super) waiting: BTreeSet<u64>,
    /// The time when `Core` is next scheduled to dispatch the requests for this name.
    pub(super) alarm: Option<Duration>,
}

impl Service {
    pub(super) fn share(&mut self, place: u64) -> Option<&mut Share> {
        self.shares.iter_mut().find(|share| share.place == place)
    }

    /// Returns whether there is more work for the client whose identity is `place`. This is the case if any
    /// requests are unassigned, or are waiting at another consumer that has stalled.
    pub(super) fn has_backlog(&self, now: Duration, place: u64) -> bool {
        !self.waiting.is_empty()
            || self.shares.iter().any(|share| share.place != place && share.is_stalled(now))
    }

    /// Returns the identity of the connected client that has the healthiest consumer.
    pub(super) fn healthiest(&self, now: Duration, is_connected: impl Fn(u64) -> bool) -> Option<u64> {
        let connected = self.shares.iter().filter(|share| is_connected(share.place));
        connected.min_by_key(|share| share.health(now, Peer::Current)).map(|share| share.place)
    }

    /// Chooses a consumer for a request, skipping the clients in `tried`. Of the healthiest consumers, the
    /// one with capacity and the fewest unanswered requests wins. Ties are broken round-robin.
    ///
    /// Windows limit how many requests are affected if a consumer stops. We ignore a window if the consumer
    /// is the only one or isn't healthy. We also ignore it for a request that `is_overdue`, unless the window
    /// is 1, which means that the consumer still has to show that it works.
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

    /// Returns the clients to probe now, each with the maximum number of queued requests that we want it to
    /// return.
    ///
    /// We probe consumers that are stalled or full. Requests are recalled only from stalled consumers, and
    /// only if healthy ones have capacity for them.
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

    /// Returns the next time when a consumer stalls or one of its penalties ends. Returns `None` if there are
    /// no requests, or if no such time is pending.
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

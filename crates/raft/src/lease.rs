//! Leader leases, which let a leader serve reads without a round of heartbeats (§6.4.1).
//!
//! A follower that acknowledges an `AppendEntries` makes a *promise* not to vote, grant pre-votes or campaign
//! for the duration given in the message, measured on its own clock. The promise survives a closed
//! connection, a new term and a new leader. It also survives a restart, because the new process assumes that
//! it made the longest possible promise.
//!
//! No other server can be elected until a quorum's promises have expired. That period, shortened to allow for
//! clock drift, is the leader's *lease*.

use alloc::collections::VecDeque;
use core::time::Duration;

use atomix_protocol::{Index, LocalTime, Round, Term};

use crate::Config;

/// The leader remembers the start times of at most this many heartbeat rounds while it waits for the
/// followers' promises.
const MAX_ROUNDS: usize = 1_024;

/// Identifies a heartbeat round across terms. The rounds of newer leaders have greater IDs.
pub(crate) type RoundId = (Term, Round);

/// The promises not to vote that a server has made to leaders.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Promise {
    made: PromiseSpan,
    /// The promise that the previous process may have made before a restart.
    ///
    /// Invariant: never extended. A `TimeoutNow` from the term in which the server restarted can't cancel
    /// this promise, so extending it would block leadership transfers.
    before: PromiseSpan,
}

/// How long a promise not to vote lasts, and which heartbeat rounds it covers.
#[derive(Clone, Copy, Debug, Default)]
struct PromiseSpan {
    /// When the promise expires.
    until: LocalTime,
    /// The latest round that the promise covers.
    round: RoundId,
}

impl PromiseSpan {
    fn binds(&self, now: LocalTime, lifted: Option<RoundId>) -> bool {
        now < self.until && lifted.is_none_or(|lifted| self.round > lifted)
    }
}

impl Promise {
    /// Returns the longest promise that a previous process could have made in `term` or earlier.
    ///
    /// The promise has the highest possible round, so that no `TimeoutNow` from those terms can cancel it.
    pub(crate) fn unknown(now: LocalTime, term: Term, config: &Config) -> Self {
        let before = PromiseSpan { until: now + config.election_timeout.0, round: (term, Round(u64::MAX)) };
        Promise { made: PromiseSpan::default(), before }
    }

    /// Makes a promise that lasts until `until`. This never shortens an existing promise.
    pub(crate) fn make(&mut self, now: LocalTime, until: LocalTime, round: RoundId) {
        // The round of an expired promise no longer matters.
        if !self.made.binds(now, None) {
            self.made = PromiseSpan { until, round };
        }
        self.made.until = self.made.until.max(until);
        self.made.round = self.made.round.max(round);
    }

    /// Whether a promise currently forbids this server to vote.
    ///
    /// During a leadership transfer, `lifted` is the round up to which the leader canceled the promises that
    /// it had received. Promises to earlier leaders are disregarded too, because their leases were over when
    /// that leader was elected.
    pub(crate) fn binds(&self, now: LocalTime, lifted: Option<RoundId>) -> bool {
        self.made.binds(now, lifted) || self.before.binds(now, lifted)
    }

    /// Returns when the longest promise expires.
    pub(crate) fn until(&self) -> LocalTime {
        self.made.until.max(self.before.until)
    }
}

/// The period during which a leader may serve reads without first confirming its leadership with a round of
/// heartbeats.
#[derive(Debug)]
pub(crate) struct Lease {
    /// How long the lease lasts from the start of a round. Zero disables leases.
    length: Duration,
    /// The start time of each heartbeat round that is still waiting for promises from a quorum. If a round
    /// wasn't recorded because the list was full, the leader uses an earlier round's start time, which only
    /// shortens the lease.
    begun: VecDeque<(Round, LocalTime)>,
    /// The time when the lease expires, on the leader's clock.
    pub(crate) until: Option<LocalTime>,
    /// The index of the configuration whose quorum made the promises.
    pub(crate) configuration: Index,
    /// The last round whose promises were canceled by a `TimeoutNow`.
    given_up: Round,
}

impl Lease {
    pub(crate) fn new(config: &Config) -> Self {
        let length = lease_length(config);
        let configuration = Index::ZERO;
        Lease { length, begun: VecDeque::new(), until: None, configuration, given_up: Round::ZERO }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        !self.length.is_zero()
    }

    /// Whether the lease is unexpired, regardless of the configuration under which it was granted.
    pub(crate) fn holds(&self, now: LocalTime) -> bool {
        self.until.is_some_and(|until| now <= until)
    }

    /// Records the start of a round. No message for that round may have been sent before `now`.
    pub(crate) fn begin(&mut self, round: Round, now: LocalTime) {
        if self.is_enabled() && self.begun.len() < MAX_ROUNDS {
            self.begun.push_back((round, now));
        }
    }

    /// Extends the lease after a quorum of `configuration` made promises for `round`.
    pub(crate) fn promised(&mut self, round: Round, configuration: Index) {
        let known = self.begun.iter().take_while(|(begun, _)| *begun <= round).count();
        // The last of these rounds started most recently, so it gives the longest lease.
        let Some((begun, at)) = self.begun.drain(..known).next_back() else { return };
        if begun > self.given_up {
            // A lease from an earlier configuration doesn't carry over, because its quorum may not be a
            // quorum of the current one.
            let before = self.until.filter(|_| self.configuration == configuration);
            self.until = before.max(Some(at + self.length));
            self.configuration = configuration;
        }
    }

    /// Gives up the lease. Only promises for rounds after `round` can restore it.
    pub(crate) fn give_up(&mut self, round: Round) {
        self.until = None;
        self.given_up = round;
    }
}

/// Returns the promise duration to request in `AppendEntries`, in milliseconds.
pub(crate) fn promise_ms(config: &Config) -> u32 {
    u32::try_from(config.promise.as_millis()).unwrap_or(u32::MAX)
}

/// Returns how long a leader may rely on a promise, measured on its own clock.
///
/// If clocks drift by at most ρ, a promise of P lasts at least P/(1+ρ) in real time. During that time, even
/// the slowest possible leader clock advances by P·(1−ρ)/(1+ρ).
fn lease_length(config: &Config) -> Duration {
    let promise = Duration::from_millis(promise_ms(config).into());
    let drift = u128::from(config.drift_ppm);
    let shown = promise.as_micros() * 1_000_000_u128.saturating_sub(drift) / (1_000_000 + drift);
    Duration::from_micros(u64::try_from(shown).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease() -> Lease {
        Lease::new(&Config { promise: Duration::from_millis(210), drift_ppm: 50_000, ..Config::default() })
    }

    // Rule: R3
    #[test]
    fn a_lease_lasts_from_the_sending_and_is_shortened_for_drift() {
        let mut lease = lease();
        assert_eq!(lease.length, Duration::from_millis(190));
        for round in 1..=3 {
            lease.begin(Round(round), LocalTime::from_millis(round * 100));
        }
        lease.promised(Round(2), Index::ZERO);
        assert_eq!(lease.until, Some(LocalTime::from_millis(390)));
        lease.promised(Round(1), Index::ZERO);
        assert_eq!(
            lease.until,
            Some(LocalTime::from_millis(390)),
            "a late answer does not shorten the lease"
        );
        assert_eq!(lease.begun.len(), 1, "answered rounds are dropped");
    }

    #[test]
    fn what_a_timeout_now_named_is_given_up() {
        let mut lease = lease();
        (1..=3).for_each(|round| lease.begin(Round(round), LocalTime::from_millis(round * 100)));
        lease.promised(Round(1), Index::ZERO);
        lease.give_up(Round(2));
        lease.promised(Round(2), Index::ZERO);
        assert_eq!(lease.until, None);
        lease.promised(Round(3), Index::ZERO);
        assert_eq!(lease.until, Some(LocalTime::from_millis(490)), "a new round restores the lease");
    }

    #[test]
    fn promises_of_another_configuration_do_not_count() {
        let mut lease = lease();
        lease.begin(Round(2), LocalTime::from_millis(200));
        lease.promised(Round(2), Index::ZERO);
        lease.begin(Round(3), LocalTime::from_millis(100));
        lease.promised(Round(3), Index(7));
        assert_eq!((lease.until, lease.configuration), (Some(LocalTime::from_millis(290)), Index(7)));
    }

    #[test]
    fn rounds_that_nobody_answers_take_bounded_room() {
        let mut lease = lease();
        (1..5_000).for_each(|round| lease.begin(Round(round), LocalTime::from_millis(round)));
        assert_eq!(lease.begun.len(), MAX_ROUNDS);
        lease.promised(Round(4_999), Index::ZERO);
        assert_eq!(
            lease.until,
            Some(LocalTime::from_millis(1_024 + 190)),
            "counted from the last round whose start is known"
        );
    }

    #[test]
    fn a_promise_binds_until_it_ends_unless_it_was_given_up() {
        let at = LocalTime::from_millis;
        let mut promise = Promise::default();
        assert!(!promise.binds(at(0), None));
        promise.make(at(0), at(300), (Term(2), Round(5)));
        promise.make(at(100), at(200), (Term(2), Round(4)));
        let lifted = |term, round| Some((Term(term), Round(round)));
        assert!(promise.binds(at(299), None) && !promise.binds(at(300), None));
        assert!(promise.binds(at(299), lifted(2, 4)) && promise.binds(at(299), lifted(1, 9)));
        assert!(!promise.binds(at(299), lifted(2, 5)) && !promise.binds(at(299), lifted(3, 0)));
        let mut unknown = Promise::unknown(at(0), Term(2), &Config::default());
        assert!(unknown.binds(at(299), lifted(2, u64::MAX - 1)) && !unknown.binds(at(299), lifted(3, 0)));
        unknown.make(at(300), at(600), (Term(2), Round(7)));
        assert!(!unknown.binds(at(301), lifted(2, 7)), "an expired promise is dropped");
        let mut renewed = Promise::unknown(at(0), Term(2), &Config::default());
        renewed.make(at(200), at(500), (Term(2), Round(7)));
        assert!(renewed.binds(at(299), lifted(2, 7)) && !renewed.binds(at(300), lifted(2, 7)));
        assert!(renewed.binds(at(499), lifted(2, 6)) && renewed.until() == at(500));
    }
}

//! Reads without a round (§6.4.1): what followers promise, and how long a leader may rely on it.
//!
//! A follower that acknowledges AppendEntries promises not to vote, pre-vote or campaign for the time that
//! the message names. It measures that time with its own clock. A lost link, a new term or a new leader does
//! not end the promise. A restart does not either: the next process assumes the longest promise.
//!
//! So no other server is elected before the promises of a quorum have expired. Until then the leader may
//! answer reads by itself.

use alloc::collections::VecDeque;
use core::time::Duration;

use atomix_protocol::{Index, LocalTime, Round, Term};

use crate::Config;

/// Limit on unanswered rounds whose start time the leader remembers.
const MAX_ROUNDS: usize = 1_024;

/// Identifies a round across terms. Later leaders have greater ids.
pub(crate) type RoundId = (Term, Round);

/// What a server has promised to leaders.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Promise {
    made: PromiseSpan,
    /// What the process before this one may have promised.
    ///
    /// Invariant: never renewed. No TimeoutNow ends this promise, so renewing it would block every transfer
    /// of leadership.
    before: PromiseSpan,
}

/// One promise.
#[derive(Clone, Copy, Debug, Default)]
struct PromiseSpan {
    /// End of the promise.
    until: LocalTime,
    /// Latest round that was acknowledged with it.
    round: RoundId,
}

impl PromiseSpan {
    fn binds(&self, now: LocalTime, lifted: Option<RoundId>) -> bool {
        now < self.until && lifted.is_none_or(|lifted| self.round > lifted)
    }
}

impl Promise {
    /// Returns the longest promise that an earlier process may have made in `term` or before.
    ///
    /// Its round is greater than any that a TimeoutNow can name.
    pub(crate) fn unknown(now: LocalTime, term: Term, config: &Config) -> Self {
        let before = PromiseSpan { until: now + config.election_timeout.0, round: (term, Round(u64::MAX)) };
        Promise { made: PromiseSpan::default(), before }
    }

    /// Makes a new promise. An earlier one that ends later still holds.
    pub(crate) fn make(&mut self, now: LocalTime, until: LocalTime, round: RoundId) {
        // The round of an expired promise no longer matters.
        if !self.made.binds(now, None) {
            self.made = PromiseSpan { until, round };
        }
        self.made.until = self.made.until.max(until);
        self.made.round = self.made.round.max(round);
    }

    /// Whether a promise binds this server.
    ///
    /// A leader that hands over gives up the promises through round `lifted`. The promises to earlier leaders
    /// had expired when it was elected.
    pub(crate) fn binds(&self, now: LocalTime, lifted: Option<RoundId>) -> bool {
        self.made.binds(now, lifted) || self.before.binds(now, lifted)
    }

    /// Returns the end of the longest promise.
    pub(crate) fn until(&self) -> LocalTime {
        self.made.until.max(self.before.until)
    }
}

/// Time during which a leader may answer reads by itself.
#[derive(Debug)]
pub(crate) struct Lease {
    /// Validity of a round, counted from its start. Zero disables leases.
    length: Duration,
    /// Start times of the rounds that no quorum has answered. An earlier round stands in for one that is
    /// missing.
    begun: VecDeque<(Round, LocalTime)>,
    /// End of the quorum's promises, by the leader's clock.
    pub(crate) until: Option<LocalTime>,
    /// Index of the configuration whose quorum made the promises.
    pub(crate) configuration: Index,
    /// Last round whose promises a TimeoutNow gave up.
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

    /// Whether promises of a quorum still bind, whatever its configuration.
    pub(crate) fn holds(&self, now: LocalTime) -> bool {
        self.until.is_some_and(|until| now <= until)
    }

    /// Records the start of a round. No message that names the round was sent before `now`.
    pub(crate) fn begin(&mut self, round: Round, now: LocalTime) {
        if self.is_enabled() && self.begun.len() < MAX_ROUNDS {
            self.begun.push_back((round, now));
        }
    }

    /// Extends the lease: a quorum of `configuration` has made the promise of `round`.
    pub(crate) fn promised(&mut self, round: Round, configuration: Index) {
        let known = self.begun.iter().take_while(|(begun, _)| *begun <= round).count();
        // The latest of these rounds began last, so it gives the longest lease.
        let Some((begun, at)) = self.begun.drain(..known).next_back() else { return };
        if begun > self.given_up {
            // Promises of an earlier configuration's quorum do not bind the current one.
            let before = self.until.filter(|_| self.configuration == configuration);
            self.until = before.max(Some(at + self.length));
            self.configuration = configuration;
        }
    }

    /// Gives up the promises through `round`.
    pub(crate) fn give_up(&mut self, round: Round) {
        self.until = None;
        self.given_up = round;
    }
}

/// Length of the promise that heartbeats request, as sent to followers.
pub(crate) fn promise_ms(config: &Config) -> u32 {
    u32::try_from(config.promise.as_millis()).unwrap_or(u32::MAX)
}

/// Returns how long a leader may rely on a promise.
///
/// With clocks that drift by at most ρ, a promise of P lasts at least P/(1+ρ). In that time the slowest clock
/// of a leader advances by P·(1−ρ)/(1+ρ).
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

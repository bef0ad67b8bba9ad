//! The election and heartbeat timers, and the early ("fast") pre-votes that a follower starts when its
//! connection to the leader closes.

use core::time::Duration;

use atomix_protocol::LocalTime;
use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use crate::Config;

/// The minimum random delay before an early pre-vote, in microseconds.
const MIN_FAST_DELAY: u64 = 5_000;
/// The maximum random delay before an early pre-vote, in microseconds.
const MAX_FAST_DELAY: u64 = 30_000;
/// The delay for the voter that starts its pre-vote first. It gives the others time to notice that their
/// connections closed too.
const FIRST_DELAY: Duration = Duration::from_millis(1);
/// How long to keep retrying early pre-votes. The period starts when the connection to the leader closes or
/// when this server's promise not to vote expires, whichever is later.
const FAST_SPAN: Duration = Duration::from_millis(100);
/// The maximum number of early pre-votes after a connection closes.
const MAX_FAST_TRIES: u32 = 4;

/// The deadlines at which a server needs a tick.
#[derive(Debug)]
pub(crate) struct Timers {
    /// The time when this server starts campaigning, unless it hears from a leader first.
    pub(crate) election: LocalTime,
    /// The time when the next heartbeat is due, if this server is the leader.
    pub(crate) heartbeat: LocalTime,
    fast: Option<EarlyPreVotes>,
}

/// The schedule of the remaining early pre-votes.
#[derive(Clone, Copy, Debug)]
struct EarlyPreVotes {
    at: LocalTime,
    until: LocalTime,
    tries: u32,
}

impl Timers {
    pub(crate) fn new(now: LocalTime) -> Self {
        Timers { election: now, heartbeat: now, fast: None }
    }

    /// Restarts the election timer with a random timeout from the whole configured range.
    pub(crate) fn restart_election(&mut self, now: LocalTime, config: &Config, rng: &mut Xoshiro256PlusPlus) {
        self.election = now + between(config.election_timeout, rng);
    }

    /// Restarts the election timer after a message from the leader. The timeout is at most a third above the
    /// minimum, so that a frozen leader is detected quickly.
    ///
    /// If the resulting election splits the vote, the next timeout comes from the whole range.
    pub(crate) fn await_leader(&mut self, now: LocalTime, config: &Config, rng: &mut Xoshiro256PlusPlus) {
        let (shortest, longest) = config.election_timeout;
        let longest = longest.min(shortest.saturating_add(shortest / 3));
        self.election = now + between((shortest, longest), rng);
    }

    /// Restarts the election timer with a random timeout of between one and two heartbeat intervals.
    pub(crate) fn shorten_election_timeout(
        &mut self,
        now: LocalTime,
        config: &Config,
        rng: &mut Xoshiro256PlusPlus,
    ) {
        self.election = now + between((config.heartbeat, config.heartbeat * 2), rng);
    }

    /// Schedules early pre-votes after the connection to the leader closed (R4).
    pub(crate) fn start_fast(&mut self, now: LocalTime, is_first: bool, rng: &mut Xoshiro256PlusPlus) {
        let delay = if is_first { FIRST_DELAY } else { fast_delay(rng) };
        self.fast = Some(EarlyPreVotes { at: now + delay, until: now + FAST_SPAN, tries: MAX_FAST_TRIES });
    }

    /// Delays the next early pre-vote, so that it doesn't compete with another server's.
    pub(crate) fn postpone_fast(&mut self, now: LocalTime, rng: &mut Xoshiro256PlusPlus) {
        if let Some(fast) = &mut self.fast {
            fast.at = now + fast_delay(rng);
        }
    }

    pub(crate) fn stop_fast(&mut self) {
        self.fast = None;
    }

    /// Returns whether an early pre-vote is due. If it is, also schedules the next one, unless the attempts
    /// or the time have run out.
    pub(crate) fn take_fast(&mut self, now: LocalTime, rng: &mut Xoshiro256PlusPlus) -> bool {
        let Some(fast) = self.fast.filter(|fast| fast.at <= now) else { return false };
        let next = EarlyPreVotes { at: now + fast_delay(rng), until: fast.until, tries: fast.tries - 1 };
        let goes_on = next.tries > 0 && next.at <= next.until;
        self.fast = goes_on.then_some(next);
        true
    }

    /// Returns the next deadline. A leader uses only the heartbeat timer, and other roles ignore that timer.
    pub(crate) fn next(&self, leads: bool) -> LocalTime {
        match self.fast {
            _ if leads => self.heartbeat,
            Some(fast) => fast.at.min(self.election),
            None => self.election,
        }
    }
}

fn between((shortest, longest): (Duration, Duration), rng: &mut Xoshiro256PlusPlus) -> Duration {
    let micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
    Duration::from_micros(rng.random_range(micros(shortest)..=micros(longest)))
}

fn fast_delay(rng: &mut Xoshiro256PlusPlus) -> Duration {
    Duration::from_micros(rng.random_range(MIN_FAST_DELAY..=MAX_FAST_DELAY))
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn election_timeouts_stay_in_range_and_differ() {
        let config = Config::default();
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut timers = Timers::new(LocalTime::ZERO);
        let mut seen = alloc::collections::BTreeSet::new();
        for _ in 0..100 {
            timers.restart_election(LocalTime::ZERO, &config, &mut rng);
            let drawn = timers.election - LocalTime::ZERO;
            assert!(config.election_timeout.0 <= drawn && drawn <= config.election_timeout.1);
            timers.await_leader(LocalTime::ZERO, &config, &mut rng);
            assert!((LocalTime::from_millis(300)..=LocalTime::from_millis(400)).contains(&timers.election));
            seen.extend([drawn, timers.election - LocalTime::ZERO]);
        }
        assert!(seen.len() > 180);
    }

    // Rule: R4
    #[test]
    fn fast_pre_votes_are_few_and_end_within_100_ms() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        for _ in 0..100 {
            let mut timers = Timers::new(LocalTime::ZERO);
            timers.election = LocalTime::from_millis(500);
            timers.start_fast(LocalTime::ZERO, false, &mut rng);
            let mut tries = 0;
            while timers.next(false) < timers.election {
                let at = timers.next(false);
                assert!(at >= LocalTime::from_millis(5) && at <= LocalTime::from_millis(100));
                assert!(timers.take_fast(at, &mut rng));
                tries += 1;
            }
            assert!((2..=MAX_FAST_TRIES).contains(&tries), "{tries}");
        }
    }
}

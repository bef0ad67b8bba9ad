//! Checks the bounds in crash loops whose timeouts, grace periods and restart rates are random (L32).

use std::time::Duration;

use test_histories::Step as Dice;

use super::fleet::{Fleet, Step, loads};
use super::server::{Rules, Settings};
use crate::shards::op::Departure;

/// Returns 1 to 100 seconds. Each doubling is about equally likely.
fn time(dice: &Dice) -> Duration {
    Duration::from_millis((800 + dice.below(750)) << dice.below(7))
}

/// An instance that keeps failing.
#[derive(Debug)]
struct CrashLoop {
    life: Duration,
    pause: Duration,
    timeout: Duration,
    is_regular: bool,
    is_killed: bool,
    starts_per_name: usize,
    /// Successive starts cycle through this many releases, numbered from 1. If this is zero, they use release
    /// 0, like the healthy members.
    releases: usize,
    starts: usize,
    name: usize,
}

impl CrashLoop {
    fn draw(dice: &Dice) -> Self {
        let timeout = 2 * time(dice);
        CrashLoop {
            life: time(dice) / dice.pick(&[1, 1, 10]),
            // More names at a time would only take longer.
            pause: (time(dice) / dice.pick(&[1, 10])).max(timeout / 10),
            timeout,
            is_regular: dice.one_in(2),
            is_killed: !dice.one_in(4),
            starts_per_name: dice.pick(&[1, 1, 1, 2, usize::MAX]),
            releases: dice.pick(&[0, 0, 1, usize::MAX]),
            starts: 0,
            name: 0,
        }
    }

    fn run_once(&mut self, fleet: &mut Fleet, dice: &Dice) {
        if self.starts.is_multiple_of(self.starts_per_name) {
            self.name = fleet.names.len();
        }
        let (name, release) = (self.name, self.starts.checked_rem(self.releases).map_or(0, |it| it + 1));
        self.starts += 1;
        let vary = |time: Duration| if self.is_regular { time } else { time / dice.pick(&[1, 1, 2, 20]) };
        fleet.settings.timeout = self.timeout;
        fleet.take(Step::Join { name, release });
        fleet.pass(vary(self.life));
        let departure = Departure::Restart;
        fleet.take(if self.is_killed { Step::Crash { name } } else { Step::Exit { name, departure } });
        fleet.pass(vary(self.pause));
    }

    fn run_for(&mut self, fleet: &mut Fleet, dice: &Dice, time: Duration) {
        let end = fleet.server.now.plus(time);
        while fleet.server.now < end {
            self.run_once(fleet, dice);
        }
    }
}

fn join_healthy(fleet: &mut Fleet, dice: &Dice, release: usize) {
    fleet.settings.timeout = 2 * time(dice);
    fleet.take(Step::Join { name: fleet.names.len(), release });
}

fn check_bounds(seed: u64) {
    let dice = &Dice::new("CrashLoop", seed);
    let mut failing = CrashLoop::draw(dice);
    let period = failing.life + failing.pause;
    let grace = (time(dice) * dice.pick(&[0, 1, 1, 4])).min(20 * period);
    let settings = Settings { shards: 1 + dice.index(24), timeout: failing.timeout, grace };
    let context = format!("{failing:?}, {settings:?}; replay: {}", test_sizes::replay(seed));
    let fleet = &mut Fleet::new(Rules::Current, settings);
    let healthy = 1 + dice.index(4);
    (0..healthy).for_each(|_| join_healthy(fleet, dice, 0));
    fleet.pass(time(dice));

    // Let the first two names exit, and wait for their sessions and grace periods, and for the sessions of
    // the names that joined in the meantime.
    (0..2 * failing.starts_per_name.min(2)).for_each(|_| failing.run_once(fleet, dice));
    failing.run_for(fleet, dice, 2 * failing.timeout + grace);
    for _ in 0..12 {
        if dice.one_in(6) {
            fleet.take(Step::NewLeader);
        }
        failing.run_once(fleet, dice);
        // At a steady rate, the first bound never has to send the instance more than its share.
        let loads = loads(&fleet.server.shards());
        let cost = loads.range(healthy..).map(|(_, load)| load).sum::<usize>();
        let is_limited = cost <= settings.shards.div_ceil(healthy + 1);
        assert!(is_limited || !failing.is_regular, "more than one share: {loads:?}\n{context}");
    }

    join_healthy(fleet, dice, dice.index(2));
    failing.run_for(fleet, dice, (2 * fleet.settings.timeout + Duration::from_secs(125)).min(30 * period));
    fleet.check_state();
    assert!(fleet.broken.is_empty(), "{:?}\n{context}", fleet.broken);
}

#[test]
fn l32_the_bounds_hold_at_any_session_timeout_and_restart_rate() {
    test_sizes::seeds(0..300).for_each(check_bounds);
}

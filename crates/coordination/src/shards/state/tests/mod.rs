//! An exhaustive search that runs every short history of a service on the real state machine (L21, L32).
//!
//! | Module | Contents |
//! |---|---|
//! | `server` | The shards resource, under the current rules or older ones |
//! | `fleet` | The simulated processes, and the steps that can come next |
//! | `witness` | What the checks remember about a history, independently of the rules |
//! | `promises` | The three bounds, and the other properties that must hold |
//! | `timings` | Crash loops with any session timeout and restart rate |
//! | `comparison` | The costs of random deployments under the current rules and those of 0.1.6 |
//! | `situations` | Common histories that are too long for the search |
//!
//! The state remembers the exact times of recent joins and exits, so different histories almost never lead to
//! the same state. The search therefore doesn't try to recognize states that it has already seen.
//!
//! The search doesn't cover failing handlers, changes to the set of shards, slow handoffs or test moves.

mod comparison;
mod fleet;
mod promises;
mod server;
mod situations;
mod timings;
mod witness;

use std::collections::BTreeMap;
use std::fmt::Write;

use test_histories::Step as Dice;

use self::fleet::{Fleet, Step};
use self::promises::Promise;
use self::server::{Rules, Settings, encode};
use crate::shards::op::Departure;

#[derive(Default)]
struct Search {
    states: u64,
    /// The shortest history that breaks each promise, and what went wrong.
    faults: BTreeMap<Promise, (Vec<Step>, String)>,
}

impl Search {
    fn explore_from(&mut self, mut opening: Vec<Step>) {
        // An empty service offers few choices at first, so we can afford to look further.
        let depth = if opening.is_empty() { test_sizes::pick(3, 6) } else { test_sizes::pick(2, 4) };
        self.explore(replay(Rules::Current, &opening), &mut opening, depth);
    }

    /// Checks a state, and all states that are at most `depth` steps away from it.
    fn explore(&mut self, mut fleet: Fleet, history: &mut Vec<Step>, depth: usize) {
        self.check(&mut fleet, history);
        for step in if depth > 0 { fleet.steps() } else { Vec::new() } {
            let mut next = fleet.clone();
            next.take(step);
            history.push(step);
            self.explore(next, history, depth - 1);
            history.pop();
        }
    }

    fn check(&mut self, fleet: &mut Fleet, history: &[Step]) {
        self.states += 1;
        fleet.check_state();
        for (promise, details) in fleet.broken.drain(..) {
            if self.faults.get(&promise).is_none_or(|(known, _)| history.len() < known.len()) {
                self.faults.insert(promise, (history.to_vec(), details));
            }
        }
    }

    fn report(&self) -> String {
        let mut report = format!("{} states\n", self.states);
        for (promise, (history, details)) in &self.faults {
            writeln!(
                report,
                "{promise:?} is broken: {details}\n  the shortest history, after which time passes:"
            )
            .unwrap();
            history.iter().for_each(|step| writeln!(report, "    {step:?}").unwrap());
        }
        report
    }

    fn assert_no_faults(&self) {
        assert!(self.faults.is_empty(), "{}", self.report());
        println!("{}", self.report());
    }
}

fn replay(rules: Rules, history: &[Step]) -> Fleet {
    let mut fleet = Fleet::new(rules, Settings::SMALL);
    history.iter().for_each(|step| fleet.take(*step));
    fleet
}

/// Returns a history in which `healthy` members have run for a while, and then a new name of each of these
/// releases exits right after its start.
fn opening(healthy: usize, failing: &[usize]) -> Vec<Step> {
    let mut history = Vec::from_iter((0..healthy).map(|name| Step::Join { name, release: 0 }));
    history.extend((healthy > 0).then_some(Step::Wait { seconds: 600 }));
    for (name, &release) in (healthy..).zip(failing) {
        history.extend([Step::Join { name, release }, Step::Exit { name, departure: Departure::Restart }]);
    }
    history
}

/// It takes four steps to start a crash loop. So that the search gets well beyond that, it also starts from
/// running services that have had up to two early exits: with their own release, a new one, or two new ones.
fn openings() -> impl Iterator<Item = Vec<Step>> {
    let exits: [&[usize]; 6] = [&[], &[0], &[1], &[0, 0], &[1, 1], &[1, 2]];
    let sizes = test_sizes::pick(vec![0, 2], vec![0, 1, 2]);
    sizes.into_iter().flat_map(move |healthy| exits.map(|failing| opening(healthy, failing)))
}

#[test]
fn l32_every_small_history_keeps_the_promises() {
    let mut search = Search::default();
    openings().for_each(|history| search.explore_from(history));
    search.assert_no_faults();
}

#[test]
fn the_search_finds_that_0_1_6_breaks_each_bound() {
    let mut looping = opening(2, &[0, 0]);
    looping.extend([Step::Wait { seconds: 11 }, Step::Join { name: 4, release: 0 }]);
    let mut search = Search::default();
    for mut history in [looping, opening(2, &[])] {
        search.explore(replay(Rules::V0_1_6, &history), &mut history, 2);
    }
    for bound in [Promise::NoPiles, Promise::NoStarvation, Promise::LimitedDamage] {
        assert!(search.faults.contains_key(&bound), "{bound:?} holds: {}", search.report());
    }
}

/// Takes random steps, and checks each state.
fn wander(search: &mut Search, fleet: &mut Fleet, history: &mut Vec<Step>, dice: &Dice, steps: u64) {
    for _ in 0..steps {
        let step = dice.pick(&fleet.steps());
        fleet.take(step);
        history.push(step);
        search.check(fleet, history);
    }
}

#[test]
fn l32_long_histories_keep_the_promises() {
    let mut search = Search::default();
    for seed in test_sizes::seeds(0..200) {
        let dice = Dice::new("Shards", seed);
        let mut history = dice.pick(&Vec::from_iter(openings()));
        wander(&mut search, &mut replay(Rules::Current, &history), &mut history, &dice, 40);
    }
    search.assert_no_faults();
}

/// The feature can be turned on at any point, including in the middle of a crash loop.
#[test]
fn l32_the_promises_hold_after_an_upgrade_from_any_state() {
    let mut search = Search::default();
    for seed in test_sizes::seeds(0..400) {
        let dice = Dice::new("Upgrade", seed);
        let mut history = dice.pick(&Vec::from_iter(openings()));
        let mut fleet = replay(dice.pick(&[Rules::V0_1_5, Rules::V0_1_6, Rules::V0_1_6]), &history);
        for _ in 0..dice.below(8) {
            history.push(dice.pick(&fleet.steps()));
            fleet.take(*history.last().unwrap());
        }
        fleet.take(Step::Upgrade);
        history.push(Step::Upgrade);
        wander(&mut search, &mut fleet, &mut history, &dice, 8);
    }
    search.assert_no_faults();
}

/// Returns a hash of all snapshots of some random histories.
fn hash_of_snapshots(rules: Rules) -> u64 {
    let mut hash = 0u64;
    for seed in 0..20 {
        let dice = Dice::new("Shards", seed);
        let mut fleet = Fleet::new(rules, Settings::SMALL);
        for _ in 0..50 {
            // The recorded histories don't have this step.
            let steps = fleet.steps().into_iter().filter(|step| *step != Step::Wait { seconds: 70 });
            fleet.take(dice.pick(&Vec::from_iter(steps)));
            for byte in encode(&*fleet.server.shards()) {
                hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
            }
        }
    }
    hash
}

/// Each expected hash comes from running these histories on that version's rules, before they were replaced.
#[test]
fn without_the_features_every_snapshot_is_that_of_the_older_version() {
    let hashes = [Rules::V0_1_5, Rules::V0_1_6].map(hash_of_snapshots);
    assert_eq!(hashes, [602_415_738_465_937_554, 17_904_391_214_821_971_930]);
}

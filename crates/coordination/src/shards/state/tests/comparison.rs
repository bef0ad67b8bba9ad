//! Runs the same random deployments under the current rules and those of 0.1.6, and compares their costs.

use std::collections::BTreeMap;
use std::time::Duration;

use test_histories::Step as Dice;

use super::fleet::{Fleet, Step};
use super::server::{Rules, Settings};
use crate::shards::ShardId;
use crate::shards::op::Departure;

/// What a history has cost so far.
#[derive(Clone, Default)]
pub(super) struct Costs {
    /// Whether to count. The search doesn't, to save time.
    pub(super) is_counted: bool,
    /// The total time for which shards had no live owner.
    idle: Duration,
    /// The most shards that a member had, in shares.
    highest_load: f64,
    pub(super) moves: u64,
    owners: BTreeMap<ShardId, usize>,
}

impl Costs {
    pub(super) fn count_claim(&mut self, shard: &ShardId, name: usize) {
        let has_moved = self.owners.insert(shard.clone(), name) != Some(name);
        self.moves += u64::from(has_moved && self.is_counted);
    }
}

impl Fleet {
    pub(super) fn count_idle_time(&mut self, time: Duration) {
        if self.costs.is_counted {
            let shards = self.server.shards();
            let served = self.live().filter_map(|it| shards.processes.get(&it.join)).map(|it| it.grants);
            self.costs.idle += time * (self.settings.shards as u32 - served.sum::<u32>());
        }
    }

    pub(super) fn count_load(&mut self) {
        if self.costs.is_counted {
            let shards = self.server.shards();
            let running = shards.members.values().filter(|member| member.process.is_some()).count();
            let share = self.settings.shards.div_ceil(running.max(1));
            let most = shards.processes.values().map(|process| process.grants).max().unwrap_or_default();
            self.costs.highest_load = self.costs.highest_load.max(f64::from(most) / share as f64);
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Rollout,
    /// A rollout whose processes don't report a release.
    Unlabeled,
    /// A rollout in which the replacements keep their names.
    SameNames,
    /// A rollout during which an autoscaler adds instances of the old release.
    ScaleUp,
    /// Half a rollout, which is then reversed.
    Rollback,
}

/// Writes the history of one deployment.
struct Script<'a> {
    dice: &'a Dice,
    steps: Vec<Step>,
    names: usize,
    /// The longest time between two steps, in seconds.
    pace: u64,
    /// How the replaced processes stop. `None` is a kill.
    departure: Option<Departure>,
    /// The release of an instance that crashes under a new name between any two steps.
    crashing: Option<usize>,
}

impl Script<'_> {
    fn start(&mut self, release: usize) -> usize {
        self.steps.push(Step::Join { name: self.names, release });
        self.names += 1;
        self.names - 1
    }

    fn stop(&mut self, name: usize) {
        self.steps
            .push(self.departure.map_or(Step::Crash { name }, |departure| Step::Exit { name, departure }));
    }

    fn crash(&mut self, release: usize, seconds: u64) {
        let name = self.start(release);
        self.steps.extend([Step::Wait { seconds }, Step::Crash { name }]);
    }

    fn wait(&mut self) {
        let seconds = self.pace / 2 + self.dice.below(self.pace / 2 + 1);
        match self.crashing {
            Some(release) => self.crash(release, seconds),
            None => self.steps.push(Step::Wait { seconds }),
        }
    }

    /// Replaces `old` in batches, and returns the replacements.
    fn roll_out(&mut self, kind: Kind, old: &[usize], release: usize) -> Vec<usize> {
        let mut new = Vec::new();
        let starts_first = kind != Kind::SameNames && !self.dice.one_in(4);
        for batch in old.chunks(self.dice.pick(&[1, 1, 2, old.len().div_ceil(4), old.len()])) {
            for starts in [starts_first, !starts_first] {
                for &name in batch {
                    match (starts, kind) {
                        (true, Kind::SameNames) => self.steps.push(Step::Join { name, release }),
                        (true, _) => new.push(self.start(release)),
                        (false, _) => self.stop(name),
                    }
                }
                self.wait();
            }
        }
        new
    }

    fn deploy(&mut self, kind: Kind, old: &[usize]) {
        let (first, rest) = old.split_at(old.len() / 2);
        match kind {
            Kind::Rollout | Kind::SameNames => _ = self.roll_out(kind, old, 1),
            Kind::Unlabeled => _ = self.roll_out(kind, old, 0),
            Kind::ScaleUp => {
                self.roll_out(kind, first, 1);
                let added = Vec::from_iter((0..=self.dice.below(2)).map(|_| self.start(0)));
                self.wait();
                self.roll_out(kind, &[rest, &added].concat(), 1);
            }
            Kind::Rollback => {
                let new = self.roll_out(kind, first, 1);
                self.roll_out(kind, &new, 0);
            }
        }
    }
}

/// Returns the costs of one deployment under the rules of 0.1.6 and the current ones.
fn run(seed: u64, has_crashes: bool) -> (Kind, [Costs; 2]) {
    use Kind::*;
    let dice = &Dice::new("Deployment", seed);
    let kind =
        dice.pick(&[Rollout, Rollout, Rollout, Rollout, Unlabeled, Unlabeled, SameNames, ScaleUp, Rollback]);
    let members = 2 + dice.index(7);
    let settings = Settings { shards: members + dice.index(24), ..Settings::SMALL };
    let departure =
        if kind == SameNames || dice.one_in(4) { Departure::Restart } else { Departure::HandOver };
    let pace = dice.pick(&[1, 4, 16, 60, 150]);
    let mut script =
        Script { dice, steps: Vec::new(), names: 0, pace, departure: Some(departure), crashing: None };
    let old = Vec::from_iter((0..members).map(|_| script.start(0)));
    script.steps.push(Step::Wait { seconds: 600 });
    let setup = std::mem::take(&mut script.steps);
    if has_crashes {
        let release = if kind == Unlabeled { 0 } else { dice.index(3) };
        match dice.below(3) {
            0 => script.departure = None,
            1 => (0..2 + dice.below(4)).for_each(|_| script.crash(release, 1 + dice.below(15))),
            _ => script.crashing = Some(release),
        }
    }
    script.deploy(kind, &old);
    script.steps.push(Step::Wait { seconds: 600 });

    let costs = [Rules::V0_1_6, Rules::Current].map(|rules| {
        let mut fleet = Fleet::new(rules, settings);
        setup.iter().for_each(|step| fleet.take(*step));
        fleet.costs.is_counted = true;
        script.steps.iter().for_each(|step| fleet.take(*step));
        let is_sound = rules != Rules::Current || fleet.broken.is_empty();
        assert!(is_sound, "{:?} in {:?}; replay: {}", fleet.broken, script.steps, test_sizes::replay(seed));
        fleet.costs
    });
    (kind, costs)
}

#[derive(Clone, Copy, Default)]
struct Totals {
    runs: u32,
    idle: Duration,
    highest_load: f64,
    /// The sum of each run's highest load.
    highest_loads: f64,
    moves: u64,
}

impl Totals {
    fn add(&mut self, costs: &Costs) {
        self.runs += 1;
        self.idle += costs.idle;
        self.highest_load = self.highest_load.max(costs.highest_load);
        self.highest_loads += costs.highest_load;
        self.moves += costs.moves;
    }
}

/// Prints and returns the totals for each kind of deployment, first for 0.1.6. The key `None` has all kinds.
fn compare(has_crashes: bool) -> BTreeMap<Option<Kind>, [Totals; 2]> {
    let mut rows = BTreeMap::<Option<Kind>, [Totals; 2]>::new();
    for seed in test_sizes::seeds(test_sizes::pick(0..400, 0..1_500)) {
        let (kind, costs) = run(seed, has_crashes);
        for row in [None, Some(kind)] {
            rows.entry(row).or_default().iter_mut().zip(&costs).for_each(|(totals, costs)| totals.add(costs));
        }
    }
    for (kind, [old, new]) in &rows {
        let [mean_old, mean_new] = [old, new].map(|it| it.highest_loads / f64::from(it.runs));
        println!(
            "{kind:?}, crashes: {has_crashes}, {} runs: {} -> {} idle shard-seconds, \
             highest load {:.2} -> {:.2} (mean {mean_old:.3} -> {mean_new:.3}), {} -> {} moves",
            old.runs,
            old.idle.as_secs(),
            new.idle.as_secs(),
            old.highest_load,
            new.highest_load,
            old.moves,
            new.moves,
        );
    }
    rows
}

#[test]
fn l21_deployments_without_crashes_cost_no_more_than_in_0_1_6() {
    let rows = compare(false);
    // These limits apply to the usual mix of deployments. A few chosen seeds may all be rollbacks.
    if test_sizes::has_chosen_seeds() {
        return;
    }
    let [old, new] = rows[&None];
    // In 0.1.6, the instances of a scale-up got no shards. They must now have their shares, which are idle
    // for a grace period if those instances are later stopped without a handoff.
    let [old_scaled, new_scaled] = rows[&Some(Kind::ScaleUp)];
    assert!(new.idle - new_scaled.idle <= old.idle - old_scaled.idle, "shards are idle for longer");
    assert!(100 * new.idle <= 101 * old.idle, "scale-ups add more than a hundredth to the idle time");
    assert!(new.highest_load <= old.highest_load, "the highest load is higher");
    assert!(10 * new.moves <= 11 * old.moves, "the moves rise by more than a tenth");
}

#[test]
fn l32_deployments_with_crashes_keep_the_bounds() {
    let [old, new] = compare(true)[&None];
    // Compare the means, because the maximum isn't bounded. Under both rules, a member keeps its shards while
    // any number of new names wait, and each of them makes a share smaller.
    let is_lower = new.highest_loads <= old.highest_loads;
    assert!(is_lower || test_sizes::has_chosen_seeds(), "the highest load is higher on average");
}

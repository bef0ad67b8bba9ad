//! Generates the situation for a seed: the service's workload, and the cause and symptom of its fault.

use std::ops::Range;
use std::time::Duration;

use super::{MS, SECOND, shards, tasks};

/// The time of a fault that is never repaired.
pub(super) const LASTING: Range<Duration> = Duration::ZERO..Duration::from_secs(3_600);

#[derive(Clone, Debug)]
pub(super) struct Situation {
    pub(super) workload: Workload,
    pub(super) cause: Cause,
    pub(super) symptom: Symptom,
    pub(super) instances: u32,
    /// Time of the fault, from the beginning of the measurement.
    pub(super) during: Range<Duration>,
    /// Time for which a handler hangs before it fails.
    pub(super) failure_delay: Duration,
    /// Time from a crash to the next process. It is below the grace period of shards.
    pub(super) restart_delay: Duration,
    /// Share of the steps of work that return an error by chance.
    pub(super) flaky_percent: u64,
    /// Duration of the measurement.
    pub(super) length: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Workload {
    Tasks(tasks::Load),
    Shards(shards::Load),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Cause {
    /// Some tasks or shards fail at every instance.
    Work,
    /// All work fails at one instance.
    Instance,
    /// All work fails at every instance, for a while.
    Dependency,
    /// Errors come only by chance, or each instance crashes once.
    Nowhere,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Symptom {
    Error,
    Crash,
}

impl Situation {
    /// Any 16 seeds in a row have all combinations of workload, cause and symptom.
    pub(super) fn draw(seed: u64) -> Self {
        let has_tasks = seed.is_multiple_of(2);
        let cause =
            [Cause::Work, Cause::Instance, Cause::Dependency, Cause::Nowhere][(seed / 2 % 4) as usize];
        let symptom = [Symptom::Error, Symptom::Crash][((seed + seed / 8) % 2) as usize];
        let mut dice = Dice(seed);
        let instances = dice.pick([2, 3, 4]);
        let is_repaired = cause == Cause::Dependency || (cause == Cause::Instance && dice.below(4) == 0);
        let during = if is_repaired { 15 * SECOND..(17 + dice.below(24)) * SECOND } else { LASTING };
        let failure_delay = Duration::from_millis(dice.pick(if has_tasks {
            [0, 0, 100, 2_000]
        } else {
            [0, 100, 2_000, 8_000]
        }));
        let restart_delay = Duration::from_secs(dice.pick([1, 2, 4]));
        let flaky_percent = match (cause, symptom) {
            (Cause::Nowhere, Symptom::Error) => dice.pick(if has_tasks { [0, 10, 30] } else { [0, 1, 3] }),
            _ => 0,
        };
        let (workload, length) = if has_tasks {
            (Workload::Tasks(draw_tasks(&mut dice, cause, symptom, instances, failure_delay)), tasks::LENGTH)
        } else {
            (Workload::Shards(draw_shards(&mut dice, cause, instances)), shards::LENGTH)
        };
        Situation {
            workload,
            cause,
            symptom,
            instances,
            during,
            failure_delay,
            restart_delay,
            flaky_percent,
            length,
        }
    }

    pub(super) fn stays_sick(&self) -> bool {
        self.cause == Cause::Instance && self.during == LASTING
    }

    /// Returns how much healthy work there is to do.
    pub(super) fn healthy_work(&self) -> u64 {
        match self.workload {
            Workload::Tasks(_) => tasks::HEALTHY.into(),
            Workload::Shards(load) => {
                u64::from(load.share * self.instances - load.bad) * self.length.as_secs()
            }
        }
    }

    /// Returns the name of its row in the table of ratios.
    pub(super) fn class(&self) -> String {
        let workload = match self.workload {
            Workload::Tasks(_) => "tasks",
            Workload::Shards(_) => "shards",
        };
        let repair = if self.during == LASTING { "" } else { ", repaired" };
        format!("{workload}, {:?}, {:?}{repair}", self.cause, self.symptom)
    }
}

fn draw_tasks(
    dice: &mut Dice,
    cause: Cause,
    symptom: Symptom,
    instances: u32,
    failure_delay: Duration,
) -> tasks::Load {
    let concurrency: u32 = dice.pick([1, 2, 4]);
    // Beside a sick worker, the others can do all tasks. Otherwise workers are often overloaded, so that each
    // needless pause lowers the total.
    let (places, load_percent): (u32, u32) = match cause {
        Cause::Instance => ((instances - 1) * concurrency, dice.pick([20, 50, 80])),
        _ => (instances * concurrency, dice.pick([50, 100, 150])),
    };
    let bad = match (cause, symptom) {
        (Cause::Work, Symptom::Crash) => dice.pick([1, 2, 3]),
        (Cause::Work, Symptom::Error) => {
            // Bad tasks that hang must leave time for healthy ones, or there is nothing to compare.
            let max = (Duration::from_secs(5) * places).div_duration_f64(failure_delay.max(MS)) as u32;
            max.min(dice.pick([10, 80, 600]))
        }
        _ => 0,
    };
    tasks::Load {
        batches: dice.pick([1, 4, 40]),
        bad,
        concurrency,
        task_time: tasks::ARRIVALS * places * load_percent / (100 * tasks::HEALTHY),
        attempts: dice.pick([Some(2), Some(3), Some(5), None]),
        // Quick retries of many bad tasks would make a run expensive.
        backoff: if bad > tasks::HEALTHY { 60 * SECOND } else { dice.pick([250 * MS, 250 * MS, 2 * SECOND]) },
    }
}

fn draw_shards(dice: &mut Dice, cause: Cause, instances: u32) -> shards::Load {
    let share: u32 = dice.pick([1, 2, 4, 8]);
    let bad = if cause == Cause::Work { dice.pick([1, 1, 2, share + 1]) } else { 0 };
    // At least one member has only healthy shards.
    shards::Load { share, bad: bad.min((instances - 1) * share) }
}

/// Random numbers by SplitMix64. Those of a world can't serve, because two runs and their report need the same.
pub(super) struct Dice(pub(super) u64);

impl Dice {
    pub(super) fn below(&mut self, end: u32) -> u32 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed >> 32) as u32 % end
    }

    /// Returns 1 to 1,024 times `min`. Each doubling is equally likely.
    pub(super) fn time(&mut self, min: Duration) -> Duration {
        min * (1 << self.below(10)) * (100 + self.below(101)) / 100
    }

    pub(super) fn pick<T: Copy, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices[self.below(N as u32) as usize]
    }
}

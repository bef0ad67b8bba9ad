//! Runs the same schedules on machines whose wall clocks disagree. Each scheduled time (*tick*) must produce
//! exactly one task.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use atomix::DistributedTaskQueue;
use atomix::queue::{Attempt, Failure, Missed, Schedule};
use atomix::resource::Index;
use atomix_programs::PROGRAMS;
use atomix_sim::{World, mark, now};
use tokio::time::sleep;

use super::workers::ended;
use super::{DRAINING, LOOK};
use crate::data::program::{Program, Step};

/// The name of each schedule, and the milliseconds between its ticks.
const SCHEDULES: [(&str, u64); 2] = [("interval", 1_700), ("cron", 3_000)];
/// Greatest offset of a wall clock. With the longest outage, the offsets stay within the tolerance of a
/// schedule.
const OFFSET_MS: u64 = 4_000;
/// Maximum time that a clock gains by drift.
const DRIFT_MS: u64 = 2_000;

/// Returns the milliseconds since 1970.
fn millis(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).expect("a time after 1970");
    u64::try_from(since.as_millis()).expect("a time of this era")
}

/// Sets the wall clock of each machine.
pub(super) fn draw_clocks(world: &mut World) {
    for machine in PROGRAMS {
        let offset = Duration::from_millis(world.random(0..OFFSET_MS));
        match world.random(0..3) {
            0 => world.set_wall_clock_ahead(machine, offset),
            1 => world.set_wall_clock_behind(machine, offset),
            // Machines with the same time race for each tick.
            _ => world.set_wall_clock_ahead(machine, Duration::ZERO),
        }
    }
}

/// The ticks whose tasks the workers have got.
pub(super) struct Ticks {
    /// The true wall time at the beginning of the run.
    beginning: SystemTime,
    /// The id of the task of each tick, for each schedule.
    tasks: RefCell<[BTreeMap<u64, Index>; SCHEDULES.len()]>,
}

impl Ticks {
    pub(super) fn new() -> Self {
        Ticks { beginning: SystemTime::now() - now(), tasks: RefCell::default() }
    }

    fn true_time(&self) -> u64 {
        millis(self.beginning + now())
    }

    /// Runs both schedules, and a worker for their tasks. A task is the position of its schedule.
    pub(super) async fn serve(&self, program: &Program) -> Step {
        let queue: DistributedTaskQueue<usize> = program.atomix.get("/ticks").await?;
        let [(interval, period), (cron, _)] = SCHEDULES;
        let every = Schedule::every(Duration::from_millis(period)).missed(Missed::All);
        let expression = Schedule::cron("*/3 * * * * *", "Europe/Berlin").expect("an expression");
        // By default, a tick would be missed once the next one is due, and the audit expects every tick.
        let expression = expression.tolerance(Duration::from_secs(60));
        let handler = async |schedule: usize, attempt: Attempt| {
            self.record(schedule, &attempt);
            if program.one_in(10) { Err(Failure::new("not now")) } else { Ok(()) }
        };
        let Err(end) = tokio::select! {
            end = queue.schedule(interval, every, &0) => end,
            end = queue.schedule(cron, expression, &1) => end,
            end = queue.worker().run(handler) => end,
        };
        Err(ended(program, end).await)
    }

    fn record(&self, schedule: usize, attempt: &Attempt) {
        let ((name, period), tick) = (SCHEDULES[schedule], millis(attempt.tick().expect("a tick")));
        assert_eq!(tick % period, 0, "`{name}` has no tick at {tick}");
        assert!(
            tick <= self.true_time() + OFFSET_MS + DRIFT_MS,
            "no clock has reached tick {tick} of `{name}`"
        );
        let first = *self.tasks.borrow_mut()[schedule].entry(tick).or_insert(attempt.id());
        assert!(first == attempt.id(), "a tick has two tasks: {tick} of `{name}`");
        mark(&format!("tick.{name}"));
        if tick > millis(SystemTime::now()) {
            mark("tick.before_own_clock");
        }
    }

    /// Waits until each tick from the first one until now has its task.
    pub(super) async fn audit(&self) {
        let last = self.true_time();
        let deadline = now() + DRAINING;
        for (schedule, (name, period)) in SCHEDULES.into_iter().enumerate() {
            while let Some(tick) = self.first_gap(schedule, period, last) {
                assert!(now() < deadline, "a tick has no task: {tick} of `{name}`");
                sleep(LOOK).await;
            }
        }
    }

    fn first_gap(&self, schedule: usize, period: u64, last: u64) -> Option<u64> {
        let tasks = &self.tasks.borrow()[schedule];
        let Some(first) = tasks.keys().next() else { return Some(last) };
        (first / period..=last / period).map(|tick| tick * period).find(|tick| !tasks.contains_key(tick))
    }
}

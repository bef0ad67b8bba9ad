//! `cargo xtask bench groups`: compares the cost of a task that belongs to a task group in a small queue and
//! in a very large one.

use std::time::Duration;

use atomix::collections::queue::op::{Given, Ticket};
use atomix::resource::Registry;
use atomix::resource::grant::Verdict;

use super::scene::{Scene, key, value};
use super::stage::Stage;

const FEW: u32 = 1_000;
const MANY: u32 = 1_000_000;
/// Maximum number of that a task may cost among many, as a multiple of its cost among few.
const MAX_RATIO: f64 = 2.0;
/// The two sizes take turns this often, and the median counts.
const ROUNDS: usize = 15;
const TASKS_PER_ROUND: u32 = 20_000;
const ADD: u16 = 34;
const CLAIM: u16 = 21;
const DONE: u16 = 5;
/// `Wait::No`.
const AT_ONCE: u8 = 0;

/// Returns the group of a task, from its number and the number of all tasks.
type Grouping = fn(u32, u32) -> u32;

/// A queue whose size stays the same: each task that is done gets a successor in its group.
struct Backlog {
    scene: Scene,
    submitted: u32,
}

impl Backlog {
    fn new(tasks: u32, group_of: Grouping, is_first_blocked: bool) -> Self {
        let stage = Stage::new(atomix::collections::register(Registry::new()));
        let mut backlog = Backlog { scene: Scene::new(stage, "std/queue", None::<()>), submitted: 0 };
        for first in (0..tasks).step_by(FEW as usize) {
            backlog.submit((first..first + FEW).map(|task| key(group_of(task, tasks))));
        }
        if is_first_blocked {
            backlog.scene.send(backlog.scene.me, CLAIM, (AT_ONCE, 0_u32));
        }
        backlog
    }

    fn submit(&mut self, groups: impl Iterator<Item = String>) -> Duration {
        let task = |group| {
            self.submitted += 1;
            ((value(self.submitted), 0_u64, 0_i8, None::<()>), (Some(group), [(); 0].as_slice(), false))
        };
        let tasks = Vec::from_iter(groups.map(task));
        self.scene.send(self.scene.me, ADD, tasks).took
    }

    /// Returns the mean time to hand out, complete and submit a task.
    fn round(&mut self) -> Duration {
        let mut took = Duration::ZERO;
        for _ in 0..TASKS_PER_ROUND {
            let claim = self.scene.send(self.scene.me, CLAIM, (AT_ONCE, 0_u32));
            let Verdict::Granted(Given::Item(item)) = claim.begins() else { panic!("no task is due") };
            let ((_, group), _): ((Ticket, Option<String>), _) =
                atomix_protocol::codec::take_from_bytes(&item.value).expect("a ticket with its extras");
            let done = self.scene.send(self.scene.me, DONE, claim.sequence);
            assert!(done.begins::<bool>());
            took += claim.took + done.took + self.submit(group.into_iter());
        }
        took / TASKS_PER_ROUND
    }
}

/// Measures. Returns whether the costs are within the limit.
pub(crate) fn run() -> bool {
    let layouts: [(&str, Grouping, bool); 2] = [
        ("ten tasks in each group", |task, all| task % (all / 10), false),
        ("one blocked group beside four others", |task, all| (task + 5).saturating_sub(all), true),
    ];
    println!("groups: us to submit, hand out and complete a task, the median of {ROUNDS} rounds");
    let measure = |(name, group_of, is_first_blocked): (&str, Grouping, bool)| {
        let mut backlogs = [FEW, MANY].map(|tasks| Backlog::new(tasks, group_of, is_first_blocked));
        let rounds = [(); ROUNDS].map(|()| backlogs.each_mut().map(Backlog::round));
        let [few, many] = [0, 1].map(|size| {
            let mut times = rounds.map(|round| round[size]);
            times.sort_unstable();
            times[ROUNDS / 2].as_secs_f64() * 1e6
        });
        println!("{name}: {few:.1} with {FEW} tasks, {many:.1} with {MANY}, ratio {:.2}", many / few);
        many / few <= MAX_RATIO
    };
    layouts.map(measure) == [true; 2]
}

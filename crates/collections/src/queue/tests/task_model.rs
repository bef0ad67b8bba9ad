//! A task queue against a naive model: a list of tasks, which each step searches.

use std::time::Duration;

use atomix_resource::{Index, Registry};
use atomix_testkit::loopback::{Loopback, ready};
use proptest::{collection::vec, prelude::*};

use super::{Numbers, loopback};
use crate::queue::{Failure, QueueError, QueueSettings, TakenTask, TaskOptions, TaskState};
use crate::register;

const ATTEMPTS: u32 = 3;
const CAPACITY: usize = 6;
/// Times in steps of one millisecond. A wait below 4 ms has no jitter.
const PATIENCE: u64 = 2;
const TIME_LIMIT: u64 = 5;
const BACKOFF: [u64; 3] = [1, 2, 3];
const MS: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug)]
enum Step {
    Submit {
        delay: u32,
        priority: i8,
        key: Option<u8>,
        is_rerun: bool,
        group: Option<u8>,
    },
    Take,
    /// These name one of the attempts that the client has, lost or not.
    Done(usize),
    Fail(usize),
    Bury(usize),
    Postpone(usize),
    GiveBack(usize),
    Extend(usize),
    /// These name one of the tasks, in any state.
    Cancel(usize),
    Revive(usize),
    Discard(usize),
    Pass,
}

fn step() -> impl Strategy<Value = Step> {
    let submit =
        (0u32..3, -1i8..2, proptest::option::of(0u8..3), any::<bool>(), proptest::option::of(0u8..2));
    let any = || 0usize..12;
    prop_oneof![
        6 => submit.prop_map(|(delay, priority, key, is_rerun, group)| Step::Submit { delay, priority, key, is_rerun, group }),
        8 => Just(Step::Take),
        2 => any().prop_map(Step::Done),
        3 => any().prop_map(Step::Fail),
        1 => any().prop_map(Step::Bury),
        1 => any().prop_map(Step::Postpone),
        1 => any().prop_map(Step::GiveBack),
        3 => any().prop_map(Step::Extend),
        1 => any().prop_map(Step::Cancel),
        2 => any().prop_map(Step::Revive),
        1 => any().prop_map(Step::Discard),
        10 => Just(Step::Pass),
    ]
}

#[derive(Debug)]
struct Task {
    id: Index,
    state: TaskState,
    due: u64,
    priority: i8,
    key: Option<u8>,
    group: Option<u8>,
    /// When it became the current task of its group, and the number of that turn.
    turn: Option<(u64, u64)>,
    /// Its place among the tasks of one millisecond.
    number: u64,
    attempts: u32,
    owner: Option<Owner>,
}

#[derive(Clone, Copy, Debug)]
struct Owner {
    /// Number of the hand-out.
    number: usize,
    patience_ends: u64,
    limit: u64,
}

impl Task {
    fn fail(&mut self, now: u64) {
        if self.attempts >= ATTEMPTS {
            (self.state, self.owner) = (TaskState::Dead, None);
        } else {
            (self.state, self.due) = (TaskState::Waiting, now + BACKOFF[self.attempts as usize - 1]);
        }
    }
}

struct World {
    loopback: Loopback,
    queue: Numbers,
    now: u64,
    tasks: Vec<Task>,
    hand_outs: usize,
    /// Number of submissions and turns so far.
    numbers: u64,
    taken: Vec<(usize, TakenTask<u8>)>,
}

impl World {
    fn with_key(&self, key: Option<u8>) -> Option<Index> {
        self.tasks
            .iter()
            .find(|task| key.is_some() && task.key == key && task.state != TaskState::Dead)
            .map(|task| task.id)
    }

    fn submit(&mut self, delay: u32, priority: i8, (key, is_rerun): (Option<u8>, bool), group: Option<u8>) {
        let options = TaskOptions::new().delay(delay * MS).priority(priority);
        let options = key.map_or(options.clone(), |key| options.key(key.to_string()));
        let options = group.map_or(options.clone(), |group| options.group(group.to_string()));
        let options = if is_rerun { options.rerun() } else { options };
        let last =
            self.tasks.iter().rfind(|task| key.is_some() && task.key == key && task.state != TaskState::Dead);
        let taken = last.filter(|last| !is_rerun || last.owner.is_none()).map(|last| last.id);
        let submitted = ready(self.queue.submit_with(&0, options)).map(|task| (task.id, task.is_new));
        match taken {
            Some(id) => assert_eq!(submitted, Ok((id, false))),
            None if self.tasks.len() >= CAPACITY => assert_eq!(submitted, Err(QueueError::Full)),
            None => {
                let Ok((id, true)) = submitted else { panic!("{submitted:?}") };
                let due = self.now + u64::from(delay);
                self.numbers += 1;
                let turn = self.is_free(group).then_some((0, 0));
                self.tasks.push(Task {
                    id,
                    state: TaskState::Waiting,
                    due,
                    priority,
                    key,
                    group,
                    turn,
                    number: self.numbers,
                    attempts: 0,
                    owner: None,
                });
            }
        }
    }

    /// Returns whether a group has no current task.
    fn is_free(&self, group: Option<u8>) -> bool {
        let is_current =
            |task: &Task| task.group == group && task.state != TaskState::Dead && task.turn.is_some();
        group.is_none() || !self.tasks.iter().any(is_current)
    }

    /// Gives the oldest task of each group without a current one its turn.
    fn pass_turns(&mut self) {
        for at in 0..self.tasks.len() {
            if self.tasks[at].turn.is_none() && self.is_free(self.tasks[at].group) {
                self.numbers += 1;
                self.tasks[at].turn = Some((self.now, self.numbers));
            }
        }
    }

    fn take(&mut self) {
        let may_run =
            |task: &Task| task.turn.is_some() && self.with_key(task.key).is_none_or(|first| first == task.id);
        let due = self
            .tasks
            .iter()
            .filter(|task| task.state == TaskState::Waiting && task.due <= self.now && may_run(task));
        let place = |task: &&Task| {
            task.turn.map(|(time, number)| (-task.priority, task.due.max(time), task.number.max(number)))
        };
        let next = due.min_by_key(place).map(|task| task.id);
        let next = self.tasks.iter_mut().find(|task| Some(task.id) == next);
        let taken = ready(self.queue.take_for(Duration::ZERO)).unwrap();
        let found = taken.as_ref().map(|taken| (taken.attempt().id(), taken.attempt().number()));
        assert_eq!(found, next.as_ref().map(|task| (task.id, task.attempts + 1)));
        let Some((task, taken)) = next.zip(taken) else { return };
        self.hand_outs += 1;
        let owner = Owner {
            number: self.hand_outs,
            patience_ends: self.now + PATIENCE,
            limit: self.now + TIME_LIMIT,
        };
        (task.state, task.attempts, task.owner) = (TaskState::InHand, task.attempts + 1, Some(owner));
        self.taken.push((self.hand_outs, taken));
    }

    fn owned_by(&self, number: usize) -> Option<usize> {
        self.tasks.iter().position(|task| task.owner.is_some_and(|owner| owner.number == number))
    }

    fn extend(&mut self, which: usize) {
        let (number, taken) = &self.taken[which % self.taken.len()];
        let owned = self.owned_by(*number);
        assert_eq!(ready(taken.attempt().extend(2 * MS)), Ok(owned.is_some()));
        if let Some(task) = owned.map(|at| &mut self.tasks[at]) {
            (task.state, task.due) = (TaskState::InHand, task.due.min(self.now));
            task.owner.as_mut().unwrap().patience_ends = self.now + 2;
        }
    }

    fn report(&mut self, which: usize, step: Step) {
        let (number, taken) = self.taken.remove(which % self.taken.len());
        let has_counted = match step {
            Step::Done(_) => ready(taken.done()),
            Step::Fail(_) => ready(taken.fail("no")),
            Step::Bury(_) => ready(taken.fail(Failure::permanent("no"))),
            Step::Postpone(_) => ready(taken.fail(Failure::postpone(4 * MS, "later"))),
            _ => ready(taken.give_back()),
        };
        let owned = self.owned_by(number);
        assert_eq!(has_counted, Ok(owned.is_some()));
        let Some(at) = owned else { return };
        let task = &mut self.tasks[at];
        task.owner = None;
        match step {
            Step::Done(_) => drop(self.tasks.remove(at)),
            Step::Fail(_) => task.fail(self.now),
            Step::Bury(_) => task.state = TaskState::Dead,
            Step::Postpone(_) => {
                (task.state, task.due, task.attempts) = (TaskState::Waiting, self.now + 4, task.attempts - 1)
            }
            // A late attempt has counted already.
            _ if task.state == TaskState::Waiting => {}
            _ => (task.state, task.attempts) = (TaskState::Waiting, task.attempts - 1),
        }
    }

    fn manage(&mut self, which: usize, step: Step) {
        let at = which % self.tasks.len();
        let Task { id, state, key, .. } = self.tasks[at];
        let (reply, applies) = match step {
            Step::Cancel(_) => (ready(self.queue.cancel(id)), state == TaskState::Waiting),
            Step::Discard(_) => (ready(self.queue.discard(id)), state == TaskState::Dead),
            _ => (ready(self.queue.revive(id)), state == TaskState::Dead && self.with_key(key).is_none()),
        };
        assert_eq!(reply, Ok(applies));
        if applies && matches!(step, Step::Revive(_)) {
            let group = self.tasks[at].group;
            for later in self.tasks[at + 1..].iter_mut().filter(|task| group.is_some() && task.group == group)
            {
                later.turn.take_if(|_| later.state == TaskState::Waiting && later.attempts == 0);
            }
            let is_free = self.is_free(group);
            let task = &mut self.tasks[at];
            task.turn.take_if(|_| !is_free);
            (task.state, task.attempts, task.due) = (TaskState::Waiting, 0, task.due.min(self.now));
        } else if applies {
            self.tasks.remove(at);
        }
    }

    fn pass(&mut self) {
        self.loopback.advance(MS);
        // Queries see the time of the last entry.
        assert_eq!(ready(self.queue.cancel(Index::ZERO)), Ok(false));
        self.now += 1;
        // Timers fire in the order of the hand-outs.
        let mut order = Vec::from_iter(0..self.tasks.len());
        order.sort_by_key(|at| self.tasks[*at].owner.map(|owner| owner.number));
        for at in order {
            let task = &mut self.tasks[at];
            let Some(owner) = task.owner else { continue };
            if task.state == TaskState::InHand && owner.patience_ends.min(owner.limit) <= self.now {
                task.fail(self.now);
            }
            task.owner.take_if(|owner| owner.limit <= self.now);
            self.pass_turns();
        }
    }

    fn compare(&self) {
        for state in [TaskState::Waiting, TaskState::InHand, TaskState::Dead] {
            let found = ready(self.queue.list(state, None)).unwrap();
            let found: Vec<_> = found.iter().map(|task| (task.id, task.attempts, task.delay)).collect();
            let delay = |task: &Task| {
                if state == TaskState::Waiting { task.due.saturating_sub(self.now) as u32 } else { 0 }
            };
            let expected = self.tasks.iter().filter(|task| task.state == state);
            assert_eq!(
                found,
                expected.map(|task| (task.id, task.attempts, delay(task) * MS)).collect::<Vec<_>>(),
                "{state:?}"
            );
        }
        let delayed =
            self.tasks.iter().filter(|task| task.state == TaskState::Waiting && task.due > self.now);
        assert_eq!(ready(self.queue.counts()).unwrap().delayed, delayed.count() as u64);
        for (number, taken) in &self.taken {
            assert_eq!(taken.valid_for().is_zero(), self.owned_by(*number).is_none(), "{taken:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn a_task_queue_does_what_its_model_does(steps in vec(step(), 1..90)) {
        let settings = QueueSettings::default().attempts(ATTEMPTS).capacity(CAPACITY as u64).backoff(MS, 3 * MS);
        let settings = settings.patience(PATIENCE as u32 * MS).time_limit(TIME_LIMIT as u32 * MS);
        let loopback = loopback();
        let queue = ready(Numbers::open(&loopback.session(), "/q", settings)).unwrap();
        let mut world = World { loopback, queue, now: 0, tasks: Vec::new(), hand_outs: 0, numbers: 0, taken: Vec::new() };
        for step in steps {
            match step {
                Step::Submit { delay, priority, key, is_rerun, group } => world.submit(delay, priority, (key, is_rerun), group),
                Step::Take => world.take(),
                Step::Pass => world.pass(),
                Step::Cancel(which) | Step::Revive(which) | Step::Discard(which) if !world.tasks.is_empty() => world.manage(which, step),
                Step::Extend(which) if !world.taken.is_empty() => world.extend(which),
                Step::Done(which) | Step::Fail(which) | Step::Bury(which) | Step::Postpone(which) | Step::GiveBack(which)
                    if !world.taken.is_empty() => world.report(which, step),
                _ => {}
            }
            world.pass_turns();
            world.compare();
            world.loopback.snapshot_and_restore(register(Registry::new()));
        }
        world.taken.clear();
        super::remove_all(&world.queue);
        world.loopback.assert_undone();
    }
}

//! Records what the applications know about each task, and checks that record against the queue's guarantees.
//!
//! A paused process learns about events late, and responses can be lost. Each check therefore either compares
//! the time of a request with the time of a response, or relies on the order of fencing tokens. All times
//! come from the simulator's true clock rather than a machine's own clock.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use atomix::collections::queue::{Returned, TaskInfo};
use atomix::queue::TaskState;
use atomix::resource::Index;
use atomix::resource::fencing::FencingToken;
use atomix_sim::{mark, now};

use super::release::{Job, MIN_BACKOFF, NEW_ATTEMPTS};

/// The wait that a handler asks for, in place of the backoff.
pub(super) const ASKED_WAIT: Duration = Duration::from_millis(700);

/// Returns the least true time that passes while a fast clock with whole milliseconds measures this one.
pub(super) fn at_least(time: Duration) -> Duration {
    time.saturating_sub(Duration::from_millis(2)).div_f64(1.05)
}

#[derive(Default)]
pub(super) struct Ledger {
    tasks: RefCell<BTreeMap<i64, Task>>,
    /// Each process that runs the old release has a clone.
    old_releases: Rc<()>,
    /// Whether the queue has the settings of the new release for good.
    pub(super) has_new_settings: Cell<bool>,
    /// Set in the end. Programs then submit nothing more, and their workers don't restart.
    pub(super) is_closed: Cell<bool>,
    /// Each step of a submitter has a clone.
    steps: Rc<()>,
}

#[derive(Debug, Default)]
pub(super) struct Task {
    pub(super) serial: i64,
    pub(super) key: Option<String>,
    pub(super) priority: i8,
    /// Time at which its delay ends at the earliest. Zero without a delay.
    pub(super) due: Duration,
    /// Number of attempts that it has at least.
    pub(super) attempts: u32,
    /// Whether it was added. `None` if that is unknown.
    pub(super) is_added: Option<bool>,
    /// Its id, and the time at which a program first had it.
    id: Option<(Index, Duration)>,
    /// It has waited or was in hand at this time, or later.
    pub(super) alive_at: Duration,
    /// Whether its errors have shown that a worker could not decode it.
    was_unreadable: bool,
    /// Number of calls that have cancelled it, or may have.
    pub(super) cancels: u32,
    /// Its end, as far as the queue has confirmed it.
    pub(super) fate: Option<Fate>,
    pub(super) runs: Vec<Run>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Done,
    Dead,
    Cancelled,
}

/// One call of a handler.
#[derive(Debug)]
pub(super) struct Run {
    /// `None` under `work`, which tells its handler nothing.
    pub(super) token: Option<FencingToken>,
    /// Number of the attempt. Under `work`, only the errors of the task tell it.
    pub(super) number: Option<u32>,
    pub(super) began: Duration,
    pub(super) end: Option<(End, Duration)>,
    /// Whether the queue has confirmed that it took the result.
    pub(super) has_counted: bool,
}

/// How a run has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Done,
    Failed,
    RetryAfter,
    Permanent,
    Postponed,
    Panicked,
    GivenBack,
    /// The handler was cancelled, or the program has dropped the task.
    Dropped,
}

impl Run {
    fn has_ended_as(&self, wanted: End) -> bool {
        self.end.is_some_and(|(end, _)| end == wanted)
    }

    /// Returns whether this run is known to belong to a later hand-out than the other one.
    fn follows(&self, other: &Run) -> bool {
        self.token.zip(other.token).is_some_and(|(own, other)| own.token > other.token)
    }

    /// Returns the time before which no later run may begin.
    fn next_due(&self) -> Option<Duration> {
        let (end, ended) = self.end.filter(|_| self.has_counted)?;
        let wait = match end {
            End::Failed | End::Panicked => MIN_BACKOFF * 2u32.pow(self.number? - 1) * 7 / 8,
            End::RetryAfter | End::Postponed => ASKED_WAIT,
            End::Done | End::Permanent | End::GivenBack | End::Dropped => return None,
        };
        Some(ended + at_least(wait))
    }
}

impl Task {
    pub(super) fn new(serial: i64, attempts: u32) -> Self {
        Task { serial, attempts, ..Task::default() }
    }

    pub(super) fn id(&self) -> Option<Index> {
        self.id.map(|(id, _)| id)
    }

    /// Records that the queue has shown the task with this id.
    pub(super) fn has_id(&mut self, id: Index) {
        let (known, _) = *self.id.get_or_insert((id, now()));
        assert_eq!(known, id, "a task has two ids: {self:?}");
    }

    pub(super) fn ends_as(&mut self, fate: Fate) {
        let known = *self.fate.get_or_insert(fate);
        assert_eq!(known, fate, "a task has two ends: {self:?}");
    }

    /// Returns whether the queue must refuse the token and the result of a run from now on.
    pub(super) fn has_passed_from(&self, run: usize) -> bool {
        let run = &self.runs[run];
        self.fate.is_some() || run.has_counted || self.runs.iter().any(|other| other.follows(run))
    }

    /// Checks that a failure explains each attempt that the task has used up.
    fn check_errors(&mut self, info: &TaskInfo<Job>) {
        info.errors.iter().for_each(|error| mark(&format!("error.{:?}", error.reason)));
        let used = info.attempts - u32::from(info.state == TaskState::InHand);
        for number in 1..=used {
            let error = info.errors.iter().find(|error| error.attempt == number);
            let is_explained = error.is_some_and(|error| match error.reason {
                Returned::TooSlow | Returned::SessionEnded => true,
                Returned::Failed => self.has_failed(number, &error.text),
                // The fourth interruption counts. A worker can be interrupted before it calls its handler, so
                // not each has a run.
                Returned::GivenBack if error.text.contains("dropped or closed") => {
                    self.runs.iter().filter(|run| run.has_ended_as(End::Dropped)).count() >= 2
                }
                _ => false,
            });
            assert!(
                is_explained,
                "a task is charged an attempt that has not failed: {number} of {info:?}, {self:?}"
            );
        }
    }

    /// Returns whether a run explains an error. The text of a handler's error ends with the position of its
    /// run.
    fn has_failed(&mut self, number: u32, text: &str) -> bool {
        let Some(position) = text.rsplit_once("run ").and_then(|(_, run)| run.parse::<usize>().ok()) else {
            let has_dropped = |run: &Run| run.number == Some(number) && run.has_ended_as(End::Dropped);
            return text.contains("dropped the task") && self.runs.iter().any(has_dropped);
        };
        let run = &mut self.runs[position];
        run.has_counted = true;
        let failures = [End::Failed, End::RetryAfter, End::Permanent, End::Panicked];
        *run.number.get_or_insert(number) == number && failures.iter().any(|end| run.has_ended_as(*end))
    }

    fn check_dead(&mut self, attempts: u32) {
        self.ends_as(Fate::Dead);
        let is_permanent = self.runs.iter().any(|run| run.has_counted && run.has_ended_as(End::Permanent));
        assert!(
            is_permanent || attempts >= self.attempts,
            "a task is dead after {attempts} attempts: {self:?}"
        );
        mark(if is_permanent { "dead.permanent" } else { "dead.exhausted" });
    }

    /// Checks the order and the times of the runs.
    fn check_runs(&self) {
        for (position, run) in self.runs.iter().enumerate() {
            let has_twin =
                run.token.is_some() && self.runs[..position].iter().any(|other| other.token == run.token);
            assert!(!has_twin, "two runs have one token: {self:?}");
            let is_final =
                run.has_counted && (run.has_ended_as(End::Done) || run.has_ended_as(End::Permanent));
            let is_charged =
                run.has_counted && !run.has_ended_as(End::Postponed) && !run.has_ended_as(End::GivenBack);
            for other in &self.runs {
                let numbers = run.number.zip(other.number);
                let has_greater_number = numbers.is_some_and(|(own, other)| other > own);
                assert!(
                    !(has_greater_number && run.follows(other)),
                    "a later attempt has a lesser token: {self:?}"
                );
                if !other.follows(run) && !has_greater_number {
                    continue;
                }
                assert!(!is_final, "a task runs after its end: {self:?}");
                assert!(
                    !is_charged || numbers.is_none() || has_greater_number,
                    "a failure is not charged: {self:?}"
                );
                if let Some(due) = run.next_due() {
                    assert!(other.began >= due, "a task runs before its backoff has ended: {self:?}");
                    mark("run.backoff");
                }
            }
        }
    }

    /// Checks a task that has left the queue. Only the result of its last owner, or a cancellation, may have
    /// removed it.
    fn check_gone(&self) {
        let is_last = |run: &Run| !self.runs.iter().any(|other| other.follows(run));
        let is_done = self.runs.iter().any(|run| run.has_ended_as(End::Done) && is_last(run));
        let may_be_cancelled = self.cancels > 0 && self.fate != Some(Fate::Done);
        assert!(is_done || may_be_cancelled, "a task is lost: {self:?}");
        if is_done && self.was_unreadable {
            mark("release.done_after_unreadable");
        }
    }
}

impl Ledger {
    pub(super) fn add(&self, task: Task) {
        self.tasks.borrow_mut().insert(task.serial, task);
    }

    pub(super) fn of(&self, serial: i64) -> RefMut<'_, Task> {
        RefMut::map(self.tasks.borrow_mut(), |tasks| tasks.get_mut(&serial).expect("an invented task"))
    }

    /// Returns the serial numbers of the tasks that fit, the latest first.
    pub(super) fn find(&self, fits: impl Fn(&Task) -> bool) -> Vec<i64> {
        self.tasks.borrow().values().rev().filter(|task| fits(task)).map(|task| task.serial).collect()
    }

    /// Returns the tasks whose handlers run.
    pub(super) fn running(&self) -> Vec<i64> {
        self.find(|task| task.runs.iter().any(|run| run.end.is_none()))
    }

    /// Returns a guard for the time in which a process runs the old release.
    pub(super) fn old_release(&self) -> Rc<()> {
        self.old_releases.clone()
    }

    pub(super) fn has_old_release(&self) -> bool {
        Rc::strong_count(&self.old_releases) > 1
    }

    /// Returns a guard for one step of a submitter.
    pub(super) fn step(&self) -> Rc<()> {
        self.steps.clone()
    }

    /// Returns whether no submitter waits for a reply.
    pub(super) fn is_quiet(&self) -> bool {
        Rc::strong_count(&self.steps) == 1
    }

    /// Checks what a query that was made at `asked` has shown of a task.
    pub(super) fn shown(&self, info: &TaskInfo<Job>, asked: Duration) {
        let mut task = self.of(info.task.as_ref().expect("a task").serial());
        task.has_id(info.id);
        task.was_unreadable |= info.errors.iter().any(|error| error.reason == Returned::Unreadable);
        assert_eq!((&info.key, info.priority), (&task.key, task.priority), "other options: {info:?}");
        assert!(info.attempts <= NEW_ATTEMPTS, "a task has too many attempts: {info:?}");
        task.check_errors(info);
        if info.state == TaskState::Dead {
            task.check_dead(info.attempts);
        } else {
            task.alive_at = task.alive_at.max(asked);
        }
    }

    /// Checks all tasks. The queue has only dead ones, and has shown them.
    pub(super) fn audit(&self) {
        let tasks = self.tasks.borrow();
        for task in tasks.values() {
            let was_seen = task.id.is_some() || !task.runs.is_empty();
            assert!(
                !was_seen || task.is_added != Some(false),
                "a task was added after its refusal: {task:?}"
            );
            if (was_seen || task.is_added == Some(true)) && task.fate != Some(Fate::Dead) {
                task.check_gone();
            }
            task.check_runs();
        }
        let keyed = tasks.values().filter_map(|task| Some(((task.key.as_ref()?, task.id?), task)));
        let keyed: Vec<_> = keyed.collect::<BTreeMap<_, _>>().into_iter().collect();
        for pair in keyed.windows(2) {
            let [((key, _), earlier), ((next_key, (_, added_by)), later)] = pair else { continue };
            if key == next_key {
                assert!(
                    earlier.alive_at <= *added_by,
                    "two tasks have one key at once: {earlier:?}, {later:?}"
                );
                mark("key.reused");
            }
        }
    }
}

//! Compares the operations that version 0.3.0 added with a naive model. It leaves the order of deliveries and the
//! timeouts to `task_model`.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix_resource::encoding::encode_value;
use atomix_resource::grant::{Verdict, Wait};
use atomix_resource::{Index, Registry, Sequence};
use atomix_testkit::loopback::Loopback;
use bytes::Bytes;
use test_histories::{Client, Step};

use super::{loopback, operations};
use crate::queue::Queue;
use crate::queue::op::*;
use crate::register;

const GROUPS: [Option<&str>; 4] = [None, Some("g"), Some("g"), Some("h")];
/// All times are whole seconds, which is the precision with which results expire.
const SECOND: u64 = 1_000;

#[derive(Debug)]
struct Task {
    id: Index,
    state: TaskState,
    group: Option<&'static str>,
    /// Whether the task is among those of its group that may run.
    is_current: bool,
    is_aborted: bool,
    attempts: u32,
    /// When the next attempt is due, whether it runs the task or undoes it.
    due: u64,
    /// The request and the token of the attempt in progress.
    owner: Option<(Sequence, Index)>,
    keep_ms: u64,
    progress: Option<Bytes>,
    /// Each step's name and state, and the token and call that last began it. A sleep has its end.
    steps: Vec<(String, StepState, (Index, u64))>,
    undo: Option<UndoRecord>,
}

impl Task {
    fn new(id: Index, state: TaskState, group: Option<&'static str>, due: u64) -> Self {
        let (owner, progress, steps, undo) = Default::default();
        Task {
            id,
            state,
            group,
            is_current: false,
            is_aborted: false,
            attempts: 0,
            due,
            owner,
            keep_ms: 0,
            progress,
            steps,
            undo,
        }
    }

    fn needs_undo(&self) -> bool {
        self.undo.as_ref().is_some_and(|undo| !undo.is_done)
    }
}

struct World {
    loopback: Loopback,
    client: Client<Queue>,
    now: u64,
    policy: Policy,
    has_undo_handler: bool,
    tasks: Vec<Task>,
    /// Every attempt so far, lost or not.
    attempts: Vec<(Sequence, Index)>,
    /// The tasks that have left the queue, each with what is kept of it and the time until which that is.
    gone: BTreeMap<Index, (Kept, u64)>,
    /// The idempotency key of each step.
    keys: BTreeMap<(Index, String), String>,
    imported: u64,
}

fn new_task(group: Option<&str>) -> (NewTask, Extras) {
    let task = NewTask { value: vec![0].into(), delay_ms: 0, priority: 0, key: None };
    (task, Extras { group: group.map(String::from), ..Extras::default() })
}

impl World {
    fn take_step(&mut self, step: &Step) {
        let at = step.index(self.tasks.len());
        let id = self.tasks.get(at).map_or(Index::ZERO, |task| task.id);
        match step.name {
            "AddKept" => {
                let (group, keep_ms) = (step.pick(&GROUPS), step.pick(&[0, SECOND, 3 * SECOND]));
                let id = self.client.run(AddKept { tasks: vec![(new_task(group), keep_ms)] }).unwrap()[0].id;
                self.tasks.push(Task { keep_ms, ..Task::new(id, TaskState::Waiting, group, self.now) });
            }
            "Claim" | "ClaimWith" => self.claim(step),
            "BeginStep" | "FinishStep" | "SetProgress" | "Complete" | "Fail" if self.attempts.is_empty() => {}
            "BeginStep" | "FinishStep" | "SetProgress" => self.record(step),
            "Complete" | "Fail" => self.report(step),
            "Adjust" => {
                let policy = Policy {
                    keep_results_ms: step.pick(&[None, Some(0), Some(2 * SECOND)]),
                    group_concurrency: step.pick(&[None, Some(1), Some(2), Some(3)]),
                };
                self.policy = policy.or(self.policy);
                assert_eq!(self.client.run(Adjust { policy, settings: None }), self.policy);
            }
            "SetUndoHandler" => {
                let is_on = step.one_in(2);
                assert_eq!(self.client.run(SetUndoHandler { is_on }), is_on != self.has_undo_handler);
                self.has_undo_handler = is_on;
            }
            "CancelGroup" => {
                let canceled = self.cancel_waiting(&|task| task.group == Some("g"));
                assert_eq!(self.client.run(CancelGroup { group: "g".into(), from: None }).tasks, canceled);
            }
            "Clear" => {
                self.cancel_waiting(&|_| true);
                self.client.run(Clear {});
            }
            "AbortWithin" | "DiscardWithin" | "SkipUndo" | "Revive" if self.tasks.is_empty() => {}
            "AbortWithin" => {
                assert_eq!(self.client.run(AbortWithin { task: Selector::Id(id) }), self.abort(at))
            }
            "DiscardWithin" => {
                let task = &self.tasks[at];
                let may = task.state == TaskState::Dead && !(task.needs_undo() && self.has_undo_handler);
                assert_eq!(self.client.run(DiscardWithin { item: id }), may);
                if may {
                    self.remove(at, None);
                }
            }
            "SkipUndo" => {
                assert_eq!(self.client.run(SkipUndo { task: id }), self.tasks[at].needs_undo());
                self.finish_undo(at);
            }
            "Revive" => assert_eq!(self.client.run(Revive { item: id }), self.revive(at)),
            "ImportWith" | "ImportOnceWith" | "ImportResults" => self.import(step),
            "Pass" => {
                self.loopback.advance(Duration::from_millis(SECOND));
                // Queries see the time of the last entry.
                self.client.run(Cancel { task: Selector::Id(Index::ZERO) });
                self.now += SECOND;
            }
            "Follow" | "History" | "ListGroups" | "Policies" => self.compare(),
            _ => step.unknown(),
        }
    }

    /// Makes the oldest tasks of each group current, and puts the newest waiting ones back if there are too many.
    fn balance(&mut self) {
        let limit = self.policy.group_concurrency.unwrap_or(1) as usize;
        for group in ["g", "h"] {
            let is_member = |task: &&mut Task| task.group == Some(group) && task.state != TaskState::Dead;
            let mut members = Vec::from_iter(self.tasks.iter_mut().filter(is_member));
            let current = members.iter().filter(|task| task.is_current).count();
            let waiting = members.iter_mut().rev().filter(|task| task.is_current && task.owner.is_none());
            waiting.take(current.saturating_sub(limit)).for_each(|task| task.is_current = false);
            let behind = members.iter_mut().filter(|task| !task.is_current);
            behind.take(limit.saturating_sub(current)).for_each(|task| task.is_current = true);
        }
    }

    fn claim(&mut self, step: &Step) {
        let (wait, reader, knows_steps) = (Wait::No, Reader::ANY, step.name == "ClaimWith");
        let undoes = knows_steps && step.one_in(2);
        let verdict = if knows_steps {
            self.client.run(ClaimWith { wait, reader, undoes })
        } else {
            self.client.run(Claim { wait, reader })
        };
        self.has_undo_handler |= undoes;
        let free = || self.tasks.iter().filter(|task| task.owner.is_none() && task.due <= self.now);
        let mut allowed =
            Vec::from_iter(free().filter(|task| undoes && task.needs_undo()).map(|task| task.id));
        if allowed.is_empty() {
            let may_run = |task: &&Task| {
                task.state == TaskState::Waiting
                    && (task.is_current || task.group.is_none())
                    && (knows_steps || task.steps.is_empty())
            };
            allowed.extend(free().filter(may_run).map(|task| task.id));
        }
        let Verdict::Granted(Given::Item(item)) = verdict else {
            return assert_eq!(allowed, [], "{verdict:?}");
        };
        let (ticket, _) = postcard::take_from_bytes::<Ticket>(&item.value).unwrap();
        assert!(allowed.contains(&ticket.id), "task {} isn't among {allowed:?}", ticket.id);
        let group = self.tasks.iter().find(|task| task.id == ticket.id).unwrap().group;
        let running =
            self.tasks.iter().filter(|task| task.group == group && task.state == TaskState::InHand).count();
        let task = self.tasks.iter_mut().find(|task| task.id == ticket.id).unwrap();
        task.owner = Some((self.client.sequence(), ticket.token));
        self.attempts.extend(task.owner);
        let attempts = match &mut task.undo {
            Some(undo) => {
                undo.has_started = true;
                &mut undo.attempts
            }
            None => {
                assert!(group.is_none() || running < self.policy.group_concurrency.unwrap_or(1) as usize);
                task.state = TaskState::InHand;
                &mut task.attempts
            }
        };
        *attempts += 1;
        assert_eq!(item.attempts, *attempts);
    }

    /// Draws a recent attempt, and finds the task that it still has.
    fn draw_attempt(&self, step: &Step) -> ((Sequence, Index), Option<usize>) {
        let attempt = self.attempts[self.attempts.len() - 1 - step.index(self.attempts.len().min(3))];
        (attempt, self.tasks.iter().position(|task| task.owner == Some(attempt)))
    }

    fn record(&mut self, step: &Step) {
        let ((_, token), at) = self.draw_attempt(step);
        let task = at.map(|at| &mut self.tasks[at]).filter(|task| !task.is_aborted).ok_or(StepRefusal::Lost);
        let (name, value) = (step.pick(&["a", "b"]).to_owned(), Bytes::from(vec![step.below(4) as u8]));
        if step.name == "SetProgress" {
            let expected = task.map(|task| task.progress = Some(value.clone()));
            return assert_eq!(self.client.run(SetProgress { token, value }), expected);
        }
        let task = task.and_then(|task| {
            let main_steps = task.undo.as_ref().map_or(0, |undo| task.steps.len() - undo.steps);
            let is_taken = task.steps[..main_steps].iter().any(|it| it.0 == name);
            if is_taken { Err(StepRefusal::OtherHandler) } else { Ok(task) }
        });
        if step.name == "FinishStep" {
            let must_be_first = step.one_in(2);
            let expected = task.and_then(|task| {
                match task.steps.iter_mut().find(|it| it.0 == name).map(|it| &mut it.1) {
                    None => Err(StepRefusal::NotBegun),
                    Some(StepState::Sleep(_)) => Err(StepRefusal::OtherKind),
                    Some(StepState::Stored(_)) if must_be_first => Err(StepRefusal::AlreadyStored),
                    Some(StepState::Stored(earlier)) => Ok(Some(earlier.clone())),
                    Some(state) => {
                        *state = StepState::Stored(value.clone());
                        Ok(None)
                    }
                }
            });
            return assert_eq!(
                self.client.run(FinishStep { token, name, output: value, must_be_first }),
                expected
            );
        }
        let (call, sleep_ms) = (step.below(2), step.one_in(4).then_some(SECOND));
        let reply = self.client.run(BeginStep { token, name: name.clone(), call, sleep_ms });
        let expected = task.and_then(|task| {
            if task.steps.iter().all(|it| it.0 != name) {
                let state = sleep_ms.map_or(StepState::Begun, |ms| StepState::Sleep(self.now + ms));
                task.steps.push((name.clone(), state, (token, call)));
                task.undo.iter_mut().for_each(|undo| undo.steps += 1);
            }
            let (_, state, by) = task.steps.iter_mut().find(|it| it.0 == name).unwrap();
            if by.0 == token && by.1 != call {
                return Err(StepRefusal::Repeated);
            }
            if matches!(state, StepState::Sleep(_)) != sleep_ms.is_some() {
                return Err(StepRefusal::OtherKind);
            }
            *by = (token, call);
            let given = if let Ok(Begun::Run { key }) = &reply { key.clone() } else { String::new() };
            Ok(match state {
                StepState::Begun => {
                    Begun::Run { key: self.keys.entry((task.id, name)).or_insert(given).clone() }
                }
                StepState::Stored(output) => Begun::Stored(output.clone()),
                StepState::Sleep(end) if *end > self.now => Begun::Sleeping { ms: *end - self.now },
                StepState::Sleep(_) => Begun::Slept,
            })
        });
        assert_eq!(reply, expected);
    }

    fn report(&mut self, step: &Step) {
        let ((request, _), at) = self.draw_attempt(step);
        let result = step.pick(&[Ok(Bytes::from_static(&[1])), Err(Dropped::NoRoom)]);
        let is_undo = at.is_some_and(|at| self.tasks[at].undo.is_some());
        let (wait, is_final) = (step.pick(&[0, 0, SECOND]), !is_undo && step.one_in(3));
        // An undo handler waits for at least the default backoff. That is below a second after two attempts, so
        // ask for more after the later ones.
        let undos = at.and_then(|at| self.tasks[at].undo.as_ref()).map_or(0, |undo| undo.attempts);
        let wait = if undos > 2 { SECOND << (undos - 2).min(10) } else { wait };
        let has_counted = if step.name == "Complete" {
            self.client.run(Complete { request, result: result.clone() })
        } else {
            let retry = if is_final { Retry::Never } else { Retry::After(wait) };
            self.client.run(Fail { request, error: String::new(), retry })
        };
        assert_eq!(has_counted, at.is_some_and(|at| !self.tasks[at].is_aborted));
        let Some(at) = at else { return };
        let task = &mut self.tasks[at];
        task.owner = None;
        match step.name {
            _ if task.is_aborted => self.cancel(at),
            "Complete" if is_undo => self.finish_undo(at),
            "Complete" => self.remove(at, Some(result)),
            _ if is_undo => task.due = self.now + wait.max(SECOND),
            _ if is_final => self.bury(at, false),
            _ => {
                (task.state, task.due) = (TaskState::Waiting, self.now + wait);
                self.yield_to_older(at);
            }
        }
    }

    /// Lets the oldest task that is behind a failed one take its place, if it is older and has begun.
    fn yield_to_older(&mut self, at: usize) {
        self.balance();
        let Task { group, is_current, .. } = self.tasks[at];
        let is_behind =
            |task: &&mut Task| task.group == group && task.state == TaskState::Waiting && !task.is_current;
        if is_current
            && self.policy.group_concurrency.is_some()
            && let Some(older) = self.tasks[..at].iter_mut().find(is_behind)
            && (older.attempts > 0 || !older.steps.is_empty())
        {
            older.is_current = true;
            self.tasks[at].is_current = false;
        }
    }

    fn remove(&mut self, at: usize, result: Option<Result<Bytes, Dropped>>) {
        let task = self.tasks.remove(at);
        let keep_ms = task.keep_ms.max(self.policy.keep_results_ms.unwrap_or(0));
        let kept = Kept { result, attempts: task.attempts, error: None, undo: task.undo.map(Box::new) };
        self.gone.insert(task.id, (kept, self.now + keep_ms));
    }

    fn bury(&mut self, at: usize, is_removed: bool) {
        let task = &mut self.tasks[at];
        (task.state, task.due, task.owner) = (TaskState::Dead, self.now, None);
        (task.is_current, task.is_aborted) = (false, false);
        task.undo = self.has_undo_handler.then(|| UndoRecord { is_removed, ..UndoRecord::default() });
    }

    fn cancel(&mut self, at: usize) {
        if self.has_undo_handler && !self.tasks[at].steps.is_empty() {
            self.bury(at, true)
        } else {
            self.remove(at, None)
        }
    }

    fn cancel_waiting(&mut self, is_chosen: &dyn Fn(&Task) -> bool) -> u64 {
        let mut count = 0;
        while let Some(at) =
            self.tasks.iter().position(|task| task.state == TaskState::Waiting && is_chosen(task))
        {
            self.cancel(at);
            count += 1;
        }
        count
    }

    fn abort(&mut self, at: usize) -> bool {
        match self.tasks[at].state {
            TaskState::Dead => return false,
            TaskState::InHand if !self.tasks[at].is_aborted => self.tasks[at].is_aborted = true,
            _ => self.cancel(at),
        }
        true
    }

    fn finish_undo(&mut self, at: usize) {
        let task = &mut self.tasks[at];
        let Some(undo) = &mut task.undo else { return };
        (undo.is_done, task.owner) = (true, None);
        if undo.is_removed {
            self.remove(at, None);
        }
    }

    fn revive(&mut self, at: usize) -> bool {
        let task = &mut self.tasks[at];
        if task.state != TaskState::Dead
            || task.undo.as_ref().is_some_and(|undo| undo.has_started || undo.is_removed)
        {
            return false;
        }
        (task.state, task.attempts, task.due, task.undo) = (TaskState::Waiting, 0, self.now, None);
        let group = task.group;
        self.balance();
        let may_yield = |task: &&mut Task| {
            task.group == group && task.is_current && task.attempts == 0 && task.steps.is_empty()
        };
        if !self.tasks[at].is_current
            && let Some(later) = self.tasks[at + 1..].iter_mut().rfind(may_yield)
        {
            later.is_current = false;
            self.tasks[at].is_current = true;
        }
        true
    }

    /// Imports a result, or a task with one step that either waits or needs undoing.
    fn import(&mut self, step: &Step) {
        self.imported += 1;
        if step.name == "ImportResults" {
            let (id, result) = (Index(self.imported), Some(Ok(encode_value(&1).unwrap())));
            let kept = Kept { result, attempts: 1, error: None, undo: None };
            let record = KeptRecord { id, ttl_ms: SECOND, kept: kept.clone() };
            assert_eq!(self.client.run(ImportResults { results: vec![record; 2] }), 1);
            self.gone.insert(id, (kept, self.now + SECOND));
            return;
        }
        let (is_dead, group) = (step.one_in(2), step.pick(&GROUPS));
        let (task, extras) = new_task(group);
        let record = TaskRecord {
            task,
            extras,
            is_dead,
            attempts: 0,
            returned: None,
            age_ms: 0,
            tick: None,
            errors: Vec::new(),
        };
        let (undo, seed) = (is_dead.then(UndoRecord::default), KeySeed([self.imported as u8; 16]));
        let worklog = WorklogRecord {
            seed,
            steps: vec![("a".into(), StepState::Begun)],
            undo: undo.clone(),
            ..WorklogRecord::default()
        };
        let record = (QueueRecord::Task(record), Some(worklog));
        if step.name == "ImportWith" {
            self.client
                .run(ImportWith { import: ImportId(seed.0), first: 0, records: vec![record] })
                .unwrap();
        } else {
            self.client
                .run(ImportOnceWith {
                    records: vec![(Origin { queue: 0, id: Index(self.imported) }, record)],
                })
                .unwrap();
        }
        let state = if is_dead { TaskState::Dead } else { TaskState::Waiting };
        let id = self.client.ask(List { state, after: Index::ZERO }).pop().unwrap().id;
        self.keys.insert((id, "a".into()), seed.key_of("a"));
        let steps = vec![("a".into(), StepState::Begun, (Index::ZERO, 0))];
        self.tasks.push(Task { steps, undo, ..Task::new(id, state, group, self.now) });
    }

    fn compare(&self) {
        assert_eq!(self.client.ask(Policies {}), (self.policy, self.has_undo_handler));
        assert_eq!(self.client.ask(Survey {}).tasks.iter().sum::<u64>(), self.tasks.len() as u64);
        let mut groups = BTreeMap::<_, [u64; 2]>::new();
        for task in self.tasks.iter().filter(|task| task.state != TaskState::Dead) {
            if let Some(group) = task.group {
                groups.entry(group.to_owned()).or_default()[usize::from(task.state == TaskState::Waiting)] +=
                    1;
            }
        }
        let listed = self.client.ask(ListGroups { after: None });
        let rest = self.client.ask(ListGroups { after: listed.first().map(|group| group.name.clone()) });
        assert_eq!(rest, listed[listed.len().min(1)..]);
        assert_eq!(
            BTreeMap::from_iter(listed.into_iter().map(|it| (it.name, [it.running, it.waiting]))),
            groups
        );
        for task in &self.tasks {
            let report = self.client.ask(Follow { task: task.id }).unwrap();
            let undo = report.undo.map(|undo| UndoRecord { error: None, ..undo });
            let found = (report.state, report.attempts, &report.progress, &undo);
            assert_eq!(found, (Some(task.state), task.attempts, &task.progress, &task.undo), "{task:?}");
            let steps = task.steps.iter().map(|(name, state, _)| match state {
                StepState::Sleep(end) => (name.clone(), StepState::Sleep(end.saturating_sub(self.now))),
                other => (name.clone(), other.clone()),
            });
            assert_eq!(
                self.client.ask(History { task: task.id }).unwrap().worklog.steps,
                Vec::from_iter(steps)
            );
        }
        for (id, (Kept { result, undo, .. }, until)) in &self.gone {
            let report = self.client.ask(Follow { task: *id });
            assert!(self.client.ask(History { task: *id }).is_none());
            let is_kept = self.now < *until;
            assert!(report.is_some() || !is_kept, "task {id} is forgotten");
            let Some(report) = report else { continue };
            assert_eq!(report.outcome, Some(if result.is_some() { Outcome::Done } else { Outcome::Removed }));
            assert_eq!(report.result, result.clone().filter(|_| is_kept), "task {id}");
            let found = report.undo.map(|undo| Box::new(UndoRecord { error: None, ..undo }));
            assert_eq!(found, undo.clone().filter(|_| is_kept), "task {id}");
        }
        let keys = std::collections::BTreeSet::from_iter(self.keys.values());
        assert_eq!(keys.len(), self.keys.len(), "two steps have the same key");
    }
}

// Rule: L26 L35 L36
#[test]
fn steps_results_and_undoing_do_what_their_model_does() {
    let weights = [
        ("AddKept", 14),
        ("ClaimWith", 20),
        ("Claim", 5),
        ("BeginStep", 16),
        ("FinishStep", 8),
        ("SetProgress", 3),
        ("Complete", 5),
        ("Fail", 12),
        ("Adjust", 5),
        ("AbortWithin", 4),
        ("DiscardWithin", 3),
        ("Revive", 5),
        ("Clear", 1),
        ("Pass", 4),
    ];
    test_histories::check(operations(true), &weights, |_, steps| {
        let loopback = loopback();
        let client = Client::open(&loopback, &None);
        let first_size = client.size();
        let (now, policy, has_undo_handler, tasks, attempts, gone, keys, imported) = Default::default();
        let mut world =
            World { loopback, client, now, policy, has_undo_handler, tasks, attempts, gone, keys, imported };
        for step in steps {
            world.take_step(step);
            world.balance();
            world.compare();
            if step.one_in(8) {
                world.loopback.snapshot_and_restore(register(Registry::new()));
            }
        }
        world.client.run(SetUndoHandler { is_on: false });
        for task in &world.tasks {
            (0..2).for_each(|_| _ = world.client.run(Abort { task: Selector::Id(task.id) }));
            world.client.run(Discard { item: task.id });
        }
        world.loopback.advance(Duration::from_secs(1_201));
        world.client.assert_size(first_size);
    });
}

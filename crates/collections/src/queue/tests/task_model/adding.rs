//! The model's steps for adding tasks individually, in batches, from a schedule and from an import.

use super::*;

const SCHEDULE: &str = "s";
const IMPORT: ImportId = ImportId([1; 16]);

/// A task that a step tries to add.
#[derive(Default)]
struct Draft {
    value: Bytes,
    delay_ms: u64,
    priority: i8,
    key: Name,
    group: Name,
    is_rerun: bool,
    is_dead: bool,
}

impl Draft {
    fn task(&self) -> NewTask {
        let Draft { delay_ms, priority, .. } = *self;
        NewTask { value: self.value.clone(), delay_ms, priority, key: self.key.map(String::from) }
    }

    fn record(&self) -> QueueRecord {
        QueueRecord::Task(TaskRecord {
            task: self.task(),
            extras: self.extras(),
            is_dead: self.is_dead,
            attempts: 0,
            returned: None,
            age_ms: 0,
            tick: None,
            errors: Vec::new(),
        })
    }

    fn extras(&self) -> Extras {
        Extras { group: self.group.map(String::from), is_rerun: self.is_rerun, ..Extras::default() }
    }
}

impl World {
    fn draft(&self, step: &Step) -> Draft {
        let has_extras = !matches!(step.name, "Enqueue" | "Tick");
        let is_import = matches!(step.name, "Import" | "Imported" | "ImportOnce" | "HasOrigins");
        Draft {
            value: step.pick(&self.values),
            delay_ms: step.pick(&[0, 0, 1, 2]),
            priority: step.pick(&[-1, 0, 1]),
            key: step.pick(&[None, None, Some("a"), Some("b")]),
            group: step.pick(&[None, None, Some("g"), Some("g"), Some("h")]).filter(|_| has_extras),
            is_rerun: has_extras && !is_import && step.one_in(2),
            is_dead: is_import && step.one_in(2),
        }
    }

    /// Adds a task unless its key is taken. Returns the position of the task that counts, and whether that is new.
    fn admit(&mut self, draft: &Draft) -> (usize, bool) {
        let Draft { priority, key, group, is_rerun, is_dead, .. } = *draft;
        let last = self
            .tasks
            .iter()
            .rposition(|task| key.is_some() && task.key == key && task.state != TaskState::Dead);
        let is_duplicate = |task: &Task| !task.is_aborted && (!is_rerun || task.owner.is_none());
        if let Some(at) = last.filter(|at| !is_dead && is_duplicate(&self.tasks[*at])) {
            return (at, false);
        }
        if !is_dead {
            self.tell_watchers(QueueEvent::Added(draft.value.clone()));
        }
        self.numbers += 1;
        let turn = (is_dead || self.is_free(group)).then_some((0, 0));
        self.tasks.push(Task {
            id: Index::ZERO,
            value: draft.value.clone(),
            state: if is_dead { TaskState::Dead } else { TaskState::Waiting },
            due: self.now + draft.delay_ms,
            priority,
            key,
            group,
            turn,
            number: self.numbers,
            attempts: 0,
            has_run: false,
            is_aborted: false,
            endings: Endings::default(),
            owner: None,
        });
        (self.tasks.len() - 1, true)
    }

    /// Gives the new tasks the ids that the queue has chosen. They ascend.
    fn learn_ids(&mut self) {
        let ids =
            BTreeSet::from_iter(STATES.into_iter().flat_map(|state| self.list(state)).map(|task| task.id));
        assert_eq!(ids.len(), self.tasks.len(), "the number of tasks");
        for (task, id) in self.tasks.iter_mut().zip(ids).filter(|(task, _)| task.id == Index::ZERO) {
            task.id = id;
        }
    }

    /// Follows a command that adds all of these tasks or none, and returns its reply.
    fn admit_all(&mut self, drafts: &[Draft]) -> Result<Vec<Submitted>, Rejected> {
        let before = self.tasks.len();
        let admitted = Vec::from_iter(drafts.iter().map(|draft| self.admit(draft)));
        if self.tasks.len() > before && Some(self.tasks.len() as u64) > self.settings.get_capacity() {
            self.tasks.truncate(before);
            self.events.clear();
            return Err(Rejected::Full);
        }
        for (draft, (at, _)) in drafts.iter().zip(&admitted) {
            if draft.is_rerun {
                let task = &mut self.tasks[*at];
                task.priority = task.priority.max(draft.priority);
                task.due = task.due.min(if task.has_run { u64::MAX } else { self.now + draft.delay_ms });
            }
            if draft.is_rerun && self.tasks[*at].value != draft.value {
                let former = std::mem::replace(&mut self.tasks[*at].value, draft.value.clone());
                self.tell_watchers(QueueEvent::Removed(former));
                self.tell_watchers(QueueEvent::Added(draft.value.clone()));
            }
        }
        self.learn_ids();
        Ok(admitted.into_iter().map(|(at, is_new)| Submitted { id: self.tasks[at].id, is_new }).collect())
    }

    pub(super) fn push(&mut self, step: &Step) {
        let value = step.pick(&self.values);
        let drafts = [Draft { value: value.clone(), ..Draft::default() }];
        if step.name == "Push" {
            return assert_eq!(self.client.run(Push { value }).is_ok(), self.admit_all(&drafts).is_ok());
        }
        let verdict = self.client.run(Submit { value });
        let Ok(added) = self.admit_all(&drafts) else {
            return assert_eq!(verdict, Verdict::Refused(Refusal::TooMany));
        };
        assert_eq!(verdict, Verdict::Waiting);
        self.submitters.push((added[0].id, self.client.sequence()));
    }

    /// Adds a task through the handle.
    pub(super) fn submit(&mut self, step: &Step) {
        let draft = Draft { value: self.values[0].clone(), ..self.draft(step) };
        let options = TaskOptions::new().delay(draft.delay_ms as u32 * MS).priority(draft.priority);
        let options = draft.key.map_or(options.clone(), |key| options.key(key));
        let options = draft.group.map_or(options.clone(), |group| options.group(group));
        let options = if draft.is_rerun { options.rerun() } else { options };
        let submitted = ready(self.queue.submit_with("", options));
        assert_eq!(submitted, self.admit_all(&[draft]).map(|added| added[0]).map_err(|_| QueueError::Full));
    }

    pub(super) fn add_tracked(&mut self, step: &Step) {
        let draft = self.draft(step);
        let reply = self.client.run(AddTracked { task: draft.task(), extras: draft.extras() });
        assert_eq!(reply, self.admit_all(&[draft]).map(|added| added[0]));
        self.tracked.extend(reply.ok().map(|submitted| (submitted.id, None)));
    }

    pub(super) fn await_outcome(&mut self, step: &Step) {
        let task = step.pick(&Vec::from_iter(self.tracked.keys().copied().chain([Index::ZERO])));
        let verdict = self.client.run(AwaitOutcome { task });
        let is_awaited = self.submitters.iter().any(|(awaited, _)| *awaited == task);
        let expected = match self.tracking(task) {
            Tracking::Ended(outcome) => Verdict::Granted(Given::Outcome(outcome)),
            Tracking::Pending if !is_awaited => {
                self.submitters.push((task, self.client.sequence()));
                Verdict::Waiting
            }
            _ => Verdict::Refused(Refusal::Held),
        };
        assert_eq!(verdict, expected);
    }

    pub(super) fn add_batch(&mut self, step: &Step) {
        let drafts = Vec::from_iter((0..=step.below(3)).map(|_| self.draft(step)));
        let reply = match step.name {
            "Enqueue" => self.client.run(Enqueue { tasks: drafts.iter().map(Draft::task).collect() }),
            _ => self
                .client
                .run(Add { tasks: drafts.iter().map(|draft| (draft.task(), draft.extras())).collect() }),
        };
        assert_eq!(reply, self.admit_all(&drafts));
    }

    pub(super) fn tick(&mut self, step: &Step) {
        let draft = self.draft(step);
        let [span, local] = [4, 2].map(|bound| step.below(bound)).map(|from| Span { from, to: from + 1 });
        let local = (step.name == "LocalTick").then_some(local);
        let name = SCHEDULE.to_owned();
        let text = String::new();
        let reply = match local {
            None => self.client.run(Tick { name, text, span, task: Some(draft.task()) }),
            Some(_) => self.client.run(LocalTick {
                name,
                text,
                span,
                local,
                task: Some((draft.task(), draft.extras())),
            }),
        };
        let is_new =
            !self.ticks.contains(&span.to) && local.is_none_or(|local| !self.local_ticks.contains(&local.to));
        let refusal = if is_new { self.admit_all(&[draft]).err() } else { None };
        assert_eq!(reply.err(), refusal);
        if is_new && refusal.is_none() {
            self.ticks.insert(span.to);
            self.local_ticks.extend(local.map(|local| local.to));
        }
        self.compare_schedule();
    }

    pub(super) fn compare_schedule(&self) {
        let spans =
            self.client.ask(Schedules { name: None }).into_iter().flat_map(|(_, record)| record.covered);
        assert_eq!(BTreeSet::from_iter(spans.flat_map(|span| span.from + 1..=span.to)), self.ticks);
    }

    pub(super) fn unschedule(&mut self) {
        assert_eq!(self.client.run(Unschedule { name: SCHEDULE.into() }), !self.ticks.is_empty());
        self.ticks.clear();
        self.local_ticks.clear();
    }

    /// Imports a task whose origin may repeat or touch earlier ones.
    pub(super) fn import_once(&mut self, step: &Step) {
        let draft = self.draft(step);
        let queue = step.below(2);
        let id = step.below(8);
        let origin = Origin { queue, id: Index(id) };
        let is_known = self.origins.contains(&(queue, id));
        assert_eq!(self.client.ask(HasOrigins { origins: vec![origin] }), [is_known]);
        assert_eq!(self.client.run(ImportOnce { records: vec![(origin, draft.record())] }), Ok(()));
        if !is_known {
            self.origins.insert((queue, id));
            self.admit(&draft);
        }
        self.learn_ids();
    }

    /// Imports two records, which may repeat earlier ones or leave a gap.
    pub(super) fn import(&mut self, step: &Step) {
        let drafts = [self.draft(step), self.draft(step)];
        let first = (self.imported + 1).saturating_sub(step.below(4));
        let reply = self.client.run(Import {
            import: IMPORT,
            first,
            records: drafts.iter().map(Draft::record).collect(),
        });
        for (position, draft) in (first..).zip(&drafts) {
            if position == self.imported {
                self.admit(draft);
                self.imported += 1;
            }
        }
        self.learn_ids();
        assert_eq!(reply, Ok(self.imported));
        assert_eq!(self.client.ask(Imported { import: IMPORT }), self.imported);
    }
}

//! The model's steps for finding, removing and reviving tasks, and for changing the queue's settings.

use super::*;

impl World {
    fn revive(&mut self, at: usize) -> bool {
        let Task { state, key, group, .. } = self.tasks[at];
        if state != TaskState::Dead || self.with_key(key).is_some() {
            return false;
        }
        for later in self.tasks[at + 1..].iter_mut().filter(|task| group.is_some() && task.group == group) {
            later.turn.take_if(|_| later.state == TaskState::Waiting && later.attempts == 0);
        }
        let is_free = self.is_free(group);
        let task = &mut self.tasks[at];
        task.turn.take_if(|_| !is_free);
        (task.state, task.attempts, task.due) = (TaskState::Waiting, 0, task.due.min(self.now));
        true
    }

    /// Removes the chosen tasks of one state, newest first. Returns their number.
    fn remove_all(&mut self, state: TaskState, is_chosen: &dyn Fn(&Task) -> bool) -> u64 {
        let before = self.tasks.len();
        while let Some(at) = self.tasks.iter().rposition(|task| task.state == state && is_chosen(task)) {
            self.remove(at, Outcome::Removed);
        }
        (before - self.tasks.len()) as u64
    }

    /// Checks that a stale or future id does not stand for a task beside it.
    fn try_unknown_id(&self, id: Index) {
        if self.tasks.iter().all(|task| task.id != id) {
            assert!(self.client.ask(Find { task: Selector::Id(id) }).is_none());
            assert_eq!(ready(self.queue.cancel(id)), Ok(false));
            assert_eq!(ready(self.queue.revive(id)), Ok(false));
            assert_eq!(ready(self.queue.discard(id)), Ok(false));
        }
    }

    /// Takes a step that names one task, in any state.
    pub(super) fn manage_one(&mut self, step: &Step) {
        let at = step.index(self.tasks.len());
        let Some(&Task { id, state, key, group, attempts, .. }) = self.tasks.get(at) else { return };
        self.try_unknown_id(Index(step.around(id.0)));
        match (step.name, key.filter(|_| step.one_in(2))) {
            ("Cancel", Some(name)) => {
                let removed = self.remove_all(TaskState::Waiting, &|task| task.key == key);
                assert_eq!(self.client.run(Cancel { task: Selector::Key(name.into()) }), removed > 0);
            }
            ("Cancel", None) => {
                let removed = self.remove_all(TaskState::Waiting, &|task| task.id == id);
                assert_eq!(ready(self.queue.cancel(id)), Ok(removed > 0));
            }
            ("Discard", _) => {
                let removed = self.remove_all(TaskState::Dead, &|task| task.id == id);
                assert_eq!(ready(self.queue.discard(id)), Ok(removed > 0));
            }
            ("Revive", _) => assert_eq!(ready(self.queue.revive(id)), Ok(self.revive(at))),
            ("Acquit", _) => {
                let attempt = attempts.saturating_sub(step.pick(&[0, 1]));
                self.client.run(Acquit { attempts: vec![(id, attempt)] });
                if state != TaskState::Dead {
                    self.tasks[at].endings.survived = Some(attempt);
                }
            }
            ("Find", _) => {
                let found = self.client.ask(Find { task: Selector::Key(key.unwrap_or_default().into()) });
                assert_eq!(found.map(|task| task.id), self.with_key(key));
            }
            ("FindExtras", _) => {
                let (found, extras) = self.client.ask(FindExtras { task: Selector::Id(id) }).unwrap();
                assert_eq!((found.state, found.key.as_deref(), extras.group.as_deref()), (state, key, group));
            }
            _ => step.unknown(),
        }
    }

    /// Aborts a task or makes it due, by its ID or by its key.
    pub(super) fn control(&mut self, step: &Step) {
        let Some(&Task { id, key, .. }) = self.tasks.get(step.index(self.tasks.len())) else { return };
        let key = key.filter(|_| step.one_in(2));
        let is_chosen = |task: &Task| if key.is_some() { task.key == key } else { task.id == id };
        let task = key.map_or(Selector::Id(id), |key| Selector::Key(key.into()));
        let mut found = 0;
        if step.name == "Abort" {
            found = self.remove_all(TaskState::Waiting, &is_chosen);
            if found == 0 {
                found = self.remove_all(TaskState::InHand, &|task| task.is_aborted && is_chosen(task));
            }
            for task in
                self.tasks.iter_mut().filter(|task| task.state == TaskState::InHand && is_chosen(task))
            {
                (task.is_aborted, found) = (true, found + 1);
            }
            return assert_eq!(self.client.run(Abort { task }), found > 0);
        }
        for task in self.tasks.iter_mut().filter(|task| task.state == TaskState::Waiting && is_chosen(task)) {
            (task.due, found) = (task.due.min(self.now), found + 1);
        }
        assert_eq!(self.client.run(RunNow { task }), found > 0);
    }

    pub(super) fn manage(&mut self, step: &Step) {
        let value = step.pick(&self.values);
        let with_value =
            self.in_state(TaskState::Waiting).find(|task| task.value == value).map(|task| task.id);
        let next = self.due().first().copied();
        let next_value = next.map(|at| self.tasks[at].value.clone());
        match step.name {
            "Peek" => assert_eq!(self.client.ask(Peek {}), next_value),
            "Pop" => {
                assert_eq!(self.client.run(Pop {}), next_value);
                if let Some(at) = next {
                    self.remove(at, Outcome::Removed);
                }
            }
            "Contains" => assert_eq!(self.client.ask(Contains { value }), with_value.is_some()),
            "Remove" => {
                assert_eq!(self.client.run(Remove { value }), with_value.is_some());
                self.remove_all(TaskState::Waiting, &|task| Some(task.id) == with_value);
            }
            "Clear" => {
                self.client.run(Clear {});
                self.remove_all(TaskState::Waiting, &|_| true);
            }
            "ReviveAll" => {
                let revived = (0..self.tasks.len()).filter(|at| self.revive(*at)).count();
                assert_eq!(ready(self.queue.revive_all()), Ok(revived as u64));
            }
            "DiscardAll" => {
                let removed = self.remove_all(TaskState::Dead, &|_| true);
                assert_eq!(ready(self.queue.discard_all()), Ok(removed));
            }
            "Dead" => {
                let mut after = Index::ZERO;
                for task in self.in_state(TaskState::Dead) {
                    assert_eq!(self.client.ask(Dead { after })[0].0, task.id);
                    after = task.id;
                }
                assert!(self.client.ask(Dead { after }).is_empty());
            }
            _ => step.unknown(),
        }
    }

    pub(super) fn configure(&mut self, step: &Step) {
        let wanted = with_limits(self.settings, step);
        let lengths = STATES.map(|state| self.in_state(state).count() as u64);
        match step.name {
            // The opening has declared the settings, so these two change nothing.
            "Declare" => _ = self.client.run(Declare { settings: Some(wanted.into()) }),
            "Agree" => _ = self.client.run(Agree { settings: wanted.into() }),
            "Configure" => {
                self.client.run(Configure { settings: wanted.into() });
                self.settings = wanted;
            }
            "Reconfigure" => {
                self.client.run(Reconfigure { settings: wanted.into() });
                self.settings = wanted;
            }
            "Pause" => {
                let is_paused = step.one_in(5);
                let is_change = self.pause_end.take().is_some() || is_paused != self.is_paused;
                assert_eq!(self.client.run(Pause { is_paused }), is_change);
                self.is_paused = is_paused;
            }
            "PauseFor" => {
                let ms = step.below(3);
                let end = self.pause_end.unwrap_or(if self.is_paused { u64::MAX } else { self.now });
                assert_eq!(self.client.run(PauseFor { ms }), self.now + ms > end);
                if self.now + ms > end {
                    (self.is_paused, self.pause_end) = (true, Some(self.now + ms));
                }
            }
            "Aborted" => {
                let bound = |at: u64| {
                    self.tasks.get(at as usize).map_or(Index(at * u64::from(u32::MAX)), |task| task.id)
                };
                let (first, last) = (bound(step.below(3)), bound(step.below(8)));
                let expected =
                    self.tasks.iter().filter(|task| task.is_aborted && (first..=last).contains(&task.id));
                let expected = Vec::from_iter(expected.map(|task| task.id));
                assert_eq!(self.client.ask(Aborted { first, last }), expected);
            }
            "ResumesIn" => {
                assert_eq!(self.client.ask(ResumesIn {}), self.pause_end.map(|end| end - self.now))
            }
            "Stopping" => self.client.run(Stopping { worker: self.waiter.session() }),
            "Inspect" => {
                let found = self.client.ask(Inspect {});
                assert_eq!([found.ready, found.in_hand, found.dead], lengths);
            }
            "Survey" => assert_eq!(self.client.ask(Survey {}).tasks, lengths),
            "Status" => assert_eq!(self.client.ask(Status {}).is_paused, self.is_paused),
            _ => step.unknown(),
        }
        assert_eq!(QueueSettings::from(self.client.ask(Status {}).settings), self.settings);
    }
}

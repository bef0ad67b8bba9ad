//! The model's steps for delivering tasks and ending their attempts.

use super::*;

impl World {
    /// Returns the tasks that a request can get now, within the pause and the rate limit.
    fn available(&self) -> Vec<usize> {
        let is_limited = self.settings.get_rate_limit().is_some_and(|(tasks, period)| {
            let recent = self.hand_outs.iter().filter(|time| (self.now - **time) as u32 * MS < period);
            recent.count() >= tasks as usize
        });
        if self.is_paused || is_limited { Vec::new() } else { self.due() }
    }

    /// Begins an attempt at the next task, and returns its position.
    fn hand_out(&mut self) -> Option<usize> {
        let at = *self.available().first()?;
        self.hand_outs.push(self.now);
        self.tasks[at].attempts += 1;
        self.tasks[at].has_run = true;
        self.tasks[at].owner = None;
        Some(at)
    }

    pub(super) fn claim(&mut self) {
        let taken = ready(self.queue.take_for(Duration::ZERO)).unwrap();
        let next = if self.is_quarantined() { None } else { self.hand_out() };
        assert_eq!(taken.is_some(), next.is_some(), "whether a claim gets a task");
        let Some((at, taken)) = next.zip(taken) else { return };
        let task = &mut self.tasks[at];
        let found = (taken.attempt().id(), taken.attempt().number(), taken.attempt().is_last());
        assert_eq!(found, (task.id, task.attempts, task.is_spent(&self.settings)));
        assert_eq!(taken.attempt().is_suspect(), task.is_suspect());
        assert_eq!(taken.attempt().waited(), Some(Duration::from_millis(self.now - task.due)));
        let number = self.hand_outs.len();
        task.state = TaskState::InHand;
        task.owner = Some(Owner {
            number,
            began: self.now,
            patience_ends: self.now + PATIENCE,
            limit: self.now + TIME_LIMIT,
        });
        self.tokens.push((number, taken.attempt().fencing_token()));
        self.taken.push((number, taken));
    }

    /// Asks how long the task of each token waited. Only an attempt that is in progress has an answer.
    pub(super) fn compare_waits(&self) {
        for (number, fence) in &self.tokens {
            let task = self.owned_by(*number).map(|at| &self.tasks[at]);
            let task = task.filter(|task| task.state == TaskState::InHand);
            let expected = task.and_then(|task| Some(task.owner?.began.saturating_sub(task.due)));
            assert_eq!(self.client.ask(Waited { token: fence.token }), expected);
        }
    }

    /// Fences a write with a stale or current token, with one of its neighbours, or with a future one.
    pub(super) fn try_token(&self, step: &Step) {
        let Some((_, known)) = self.tokens.iter().nth_back(step.index(3)) else { return };
        let number = known.token.0;
        let token = Index(step.pick(&[number, number, number, number - 1, number + 1, 1 << 40]));
        let token = FencingToken { token, ..*known };
        let is_held =
            self.tokens.iter().any(|(number, own)| *own == token && self.owned_by(*number).is_some());
        let txn = Transaction::new();
        txn.require_held(&token);
        self.queue.within(&txn).cancel(Index::ZERO);
        assert_eq!(ready(txn.commit()).is_ok(), is_held, "{token:?}");
    }

    /// Takes an item as a plain queue does, and returns it at once.
    pub(super) fn take(&mut self, step: &Step) {
        let verdict = self.client.run(Take { wait: Wait::No });
        let Some(at) = self.hand_out() else { return assert_eq!(verdict, Verdict::Refused(Refusal::Held)) };
        let Verdict::Granted(Given::Item(item)) = verdict else { panic!("{verdict:?}") };
        let task = &mut self.tasks[at];
        assert_eq!((&item.value, item.attempts), (&task.value, task.attempts));
        let because = step.pick(&[Returned::GivenBack, Returned::Failed, Returned::Cancelled]);
        let request = self.client.sequence();
        let other = step.request(Some(request));
        // The client may also have a request that waits for an outcome, which `Leave` would end.
        if other != request && self.submitters.iter().all(|(_, waiting)| *waiting != other) {
            assert!(!self.client.run(Done { request: other }));
            assert!(!self.client.run(Fail { request: other, error: "no".into(), retry: Retry::Never }));
            assert!(!self.client.run(Leave { request: other, because }));
        }
        assert!(self.client.run(Leave { request, because }));
        if because == Returned::Cancelled {
            task.attempts -= 1;
        } else if task.is_spent(&self.settings) {
            task.state = TaskState::Dead;
        }
    }

    /// Ends the request of the waiter, or makes one if it would wait.
    pub(super) fn toggle_waiter(&mut self) {
        if let Some(request) = self.claim.take() {
            assert!(self.waiter.run(Leave::from(request)));
            self.replace_waiter();
        } else if self.available().is_empty() {
            assert_eq!(self.waiter.run(Claim { wait: Wait::Forever, reader: Reader::ANY }), Verdict::Waiting);
            self.claim = Some(self.waiter.sequence());
        }
    }

    /// Checks that the waiter has got a task as soon as one was available. A step may free several one after the
    /// other, so it need not be the first.
    pub(super) fn serve_waiter(&mut self) {
        let events = self.waiter.events();
        let available = self.available();
        let Some(request) = self.claim.take_if(|_| !available.is_empty()) else {
            return assert!(events.is_empty(), "no task is available: {events:?}");
        };
        let [QueueEvent::Grant(GrantEvent::Decided { verdict, .. })] = &events[..] else {
            panic!("a worker waits although a task is available: {events:?}")
        };
        let Verdict::Granted(Given::Item(item)) = verdict else { panic!("{verdict:?}") };
        let (ticket, _) = postcard::take_from_bytes::<Ticket>(&item.value).unwrap();
        let at = available.into_iter().find(|at| self.tasks[*at].id == ticket.id).expect("the task may run");
        self.hand_outs.push(self.now);
        assert!(self.waiter.run(Done { request }));
        self.replace_waiter();
        self.remove(at, Outcome::Done);
    }

    /// Ends the waiter's session, so that no last attempt waits for it. That rule has its own histories.
    fn replace_waiter(&mut self) {
        self.loopback.close(self.waiter.session());
        self.waiter = Client::open(&self.loopback, &None);
    }

    /// Returns the position of the task for which a hand-out's results and token still count.
    pub(super) fn owned_by(&self, number: usize) -> Option<usize> {
        self.handed_out_as(number).filter(|at| !self.tasks[*at].is_aborted)
    }

    pub(super) fn handed_out_as(&self, number: usize) -> Option<usize> {
        self.tasks.iter().position(|task| task.owner.is_some_and(|owner| owner.number == number))
    }

    pub(super) fn extend(&mut self, step: &Step) {
        let (number, taken) = &self.taken[step.index(self.taken.len())];
        let owned = self.owned_by(*number);
        assert_eq!(ready(taken.attempt().extend(2 * MS)), Ok(owned.is_some()));
        if let Some(task) = owned.map(|at| &mut self.tasks[at]) {
            task.endings.all.pop_if(|_| task.state == TaskState::Waiting);
            (task.state, task.due) = (TaskState::InHand, task.due.min(self.now));
            task.owner.as_mut().unwrap().patience_ends = self.now + 2;
        }
    }

    pub(super) fn report(&mut self, step: &Step) {
        let (number, taken) = self.taken.remove(step.index(self.taken.len()));
        let retry = step.pick(&[Retry::AfterBackoff, Retry::AfterBackoff, Retry::Never, Retry::Postponed(4)]);
        let has_counted = match (step.name, retry) {
            ("Done", _) => ready(taken.done()),
            ("Leave", _) => ready(taken.give_back()),
            (_, Retry::Never) => ready(taken.fail(Failure::permanent("no"))),
            (_, Retry::Postponed(wait)) => ready(taken.fail(Failure::postpone(wait as u32 * MS, "later"))),
            _ => ready(taken.fail("no")),
        };
        let owned = self.owned_by(number);
        assert_eq!(has_counted, Ok(owned.is_some()));
        let Some(at) = self.handed_out_as(number) else { return };
        let task = &mut self.tasks[at];
        task.owner = None;
        if step.name == "Fail" {
            task.note_ending(false);
        }
        match (step.name, retry) {
            _ if task.is_aborted => self.remove(at, Outcome::Removed),
            ("Done", _) => self.remove(at, Outcome::Done),
            // A late attempt has counted already.
            ("Leave", _) if task.state == TaskState::Waiting => {}
            ("Leave", _) => (task.state, task.attempts) = (TaskState::Waiting, task.attempts - 1),
            (_, Retry::Never) => task.state = TaskState::Dead,
            (_, Retry::Postponed(wait)) => {
                (task.state, task.due, task.attempts) =
                    (TaskState::Waiting, self.now + wait, task.attempts - 1)
            }
            _ => task.fail(self.now, &self.settings),
        }
    }

    pub(super) fn pass(&mut self) {
        self.loopback.advance(MS);
        self.follow_clock();
    }

    /// Lets a millisecond pass in the model, after it has passed in the queue.
    pub(super) fn follow_clock(&mut self) {
        // Queries see the time of the last entry.
        assert_eq!(ready(self.queue.cancel(Index::ZERO)), Ok(false));
        self.now += 1;
        self.is_paused &= self.pause_end.take_if(|end| *end <= self.now).is_none();
        // Timers fire in the order of the hand-outs.
        let owners = self.tasks.iter().filter_map(|task| Some((task.owner?.number, task.owner?)));
        for (number, owner) in BTreeMap::from_iter(owners) {
            let Some(at) = self.handed_out_as(number) else { continue };
            let task = &mut self.tasks[at];
            if task.state == TaskState::InHand && owner.patience_ends.min(owner.limit) <= self.now {
                if task.is_aborted {
                    self.remove(at, Outcome::Removed);
                    continue;
                }
                task.note_ending(false);
                task.fail(self.now, &self.settings);
            }
            task.owner.take_if(|owner| owner.limit <= self.now);
            self.pass_turns();
        }
    }
}

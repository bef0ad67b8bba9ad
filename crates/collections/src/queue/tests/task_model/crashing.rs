//! The model's steps for crashes, and its rule that a worker runs a suspect task alone.

use super::*;

/// What the model knows about the ends of a task's attempts.
#[derive(Debug, Default)]
pub(super) struct Endings {
    /// The number of each attempt that ended without a success, and whether its session expired.
    pub(super) all: Vec<(u32, bool)>,
    /// The attempt that a worker last reported to have survived.
    pub(super) survived: Option<u32>,
}

impl Task {
    pub(super) fn note_ending(&mut self, has_expired: bool) {
        self.endings.all.pop_if(|(attempt, _)| *attempt == self.attempts);
        self.endings.all.push((self.attempts, has_expired));
    }

    pub(super) fn is_suspect(&self) -> bool {
        let Endings { all, survived } = &self.endings;
        let is_crash = |(attempt, has_expired): &&(u32, bool)| *has_expired && Some(*attempt) != *survived;
        all.iter().rev().take_while(is_crash).count() >= 2
    }
}

impl World {
    /// Returns whether the handle's session runs a suspect task. No attempt lasts as long as a quarantine.
    pub(super) fn is_quarantined(&self) -> bool {
        self.in_state(TaskState::InHand).any(Task::is_suspect)
    }

    /// Crashes up to two workers in a row, and lets the next one ask for tasks. Separate steps would rarely
    /// make a task suspect.
    pub(super) fn crash_loop(&mut self, step: &Step) {
        for _ in 0..step.pick(&[1, 2, 2, 2]) {
            self.claim_twice();
            self.crash();
            for _ in 0..BACKOFF[1] {
                self.serve_waiter();
                self.pass();
            }
            self.serve_waiter();
        }
        self.claim_twice();
    }

    fn claim_twice(&mut self) {
        self.claim();
        self.claim();
    }

    /// Lets the handle's session expire, and opens the queue in a new one.
    fn crash(&mut self) {
        self.loopback.expire(self.queue.handle().session().id());
        self.loopback.settle();
        self.taken.clear();
        self.queue = open(&self.loopback, self.settings);
        self.follow_clock();
        // The queue removes the aborted tasks first.
        let owners = self.tasks.iter().filter_map(|task| Some((!task.is_aborted, task.owner?.number)));
        for (_, number) in BTreeSet::from_iter(owners) {
            let at = self.handed_out_as(number).unwrap();
            let task = &mut self.tasks[at];
            task.owner = None;
            if task.is_aborted {
                self.remove(at, Outcome::Removed);
            } else if task.state == TaskState::InHand {
                task.note_ending(true);
                task.fail(self.now, &self.settings);
                self.pass_turns();
            }
        }
    }
}

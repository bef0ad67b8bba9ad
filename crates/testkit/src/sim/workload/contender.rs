//! A simulated user that competes for locks. It requests a lock, waits or cancels the request, writes while
//! it holds the lock, and then releases it.
//!
//! The user believes that it holds a lock until it releases the lock, learns that it was revoked, or can no
//! longer be sure that its session is open.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::time::Duration;

use atomix_coordination::legacy::lock::op::{Acquired, LockEvent, Wait};
use atomix_protocol::{Index, LocalTime, ResourceId, Sequence};
use atomix_resource::fencing::FencingToken;

use crate::sim::nodes::client::ClientContext;
use crate::sim::run::coverage::Situation;
use crate::sim::run::random::{Component, Random};
use crate::sim::run::settings::{MILLISECOND, Settings};
use crate::sim::workload::operation::{Handle, LockCommand, SharedResource};

/// Limit of requests for one lock at a time.
const ATTEMPTS: usize = 2;

/// An opened lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lock {
    pub(crate) place: SharedResource,
    pub(crate) resource: ResourceId,
}

impl Lock {
    pub(crate) fn of(handle: &Handle) -> Lock {
        Lock { place: handle.place, resource: handle.resource }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AttemptState {
    /// Requested. The request may wait in the queue.
    Wanted,
    /// Granted. The user releases the lock at `until`.
    Held { token: Index, until: LocalTime },
    /// Cancelled. The user ignores a later grant.
    Cancelled,
}

/// A request for a lock, with the sequence number of its command.
type Attempt = (Lock, Sequence);

/// An action of the user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Command(Lock, LockCommand),
    Inspect(Lock),
    FencedPut(FencingToken),
}

/// The lock user of one client.
#[derive(Debug)]
pub(crate) struct Contender {
    random: Random,
    attempts: BTreeMap<Attempt, AttemptState>,
    /// Cancels in progress, with the cancelled request.
    cancels: BTreeMap<Sequence, Attempt>,
    /// Releases and cancels that the session had no room for.
    pub(crate) owed: Vec<(Lock, LockCommand)>,
    /// Writes to the guarded file that have not been sent yet.
    pub(crate) writes: Vec<FencingToken>,
}

impl Contender {
    pub(crate) fn new(seed: u64, client: usize) -> Self {
        Contender {
            random: Random::stream(seed, Component::Contender, client as u64),
            attempts: BTreeMap::new(),
            cancels: BTreeMap::new(),
            owed: Vec::new(),
            writes: Vec::new(),
        }
    }

    /// The session has ended, or the process.
    pub(crate) fn forget(&mut self) {
        self.attempts.clear();
        self.cancels.clear();
        self.owed.clear();
    }

    /// The lock was deleted.
    pub(crate) fn forget_lock(&mut self, resource: ResourceId) {
        self.attempts.retain(|(lock, _), _| lock.resource != resource);
        self.cancels.retain(|_, (lock, _)| lock.resource != resource);
        self.owed.retain(|(lock, _)| lock.resource != resource);
    }

    /// Whether a request for a lock is in progress.
    pub(crate) fn waits(&self) -> bool {
        self.attempts.values().any(|stage| matches!(stage, AttemptState::Wanted | AttemptState::Cancelled))
    }

    /// The locks that the user holds.
    pub(crate) fn guards(&self) -> impl Iterator<Item = FencingToken> + '_ {
        self.attempts.iter().filter_map(|((lock, _), stage)| match stage {
            AttemptState::Held { token, .. } => Some(FencingToken { lock: lock.resource, token: *token }),
            AttemptState::Wanted | AttemptState::Cancelled => None,
        })
    }

    /// Draws the next actions.
    pub(crate) fn plan(&mut self, locks: impl Iterator<Item = Lock>, settings: &Settings) -> Vec<Action> {
        let mut actions: Vec<_> =
            self.owed.drain(..).map(|(lock, owed)| Action::Command(lock, owed)).collect();
        for guard in self.guards().collect::<Vec<_>>() {
            match self.random.below(20) {
                0..=7 => self.writes.push(guard),
                8 | 9 => actions.push(Action::FencedPut(guard)),
                _ => {}
            }
        }
        for lock in locks {
            let under_way = self.attempts.keys().filter(|(at, _)| *at == lock).count();
            if self.random.chance(0.1) {
                actions.push(Action::Inspect(lock));
            }
            let eager = if under_way == 0 { 0.6 } else { 0.1 };
            if under_way < ATTEMPTS && self.random.chance(eager) {
                let wait = match self.random.below(10) {
                    0 | 1 => Wait::No,
                    2..=4 => Wait::Milliseconds(self.random.below(settings.demand.wait) / MILLISECOND),
                    _ => Wait::Forever,
                };
                actions.push(Action::Command(lock, LockCommand::Acquire(wait)));
            }
        }
        actions
    }

    /// Cancels some waiting requests. Releases locks that were held long enough, and those that the session
    /// may have lost. The session is certainly open until `valid_until`.
    pub(crate) fn let_go(&mut self, now: LocalTime, valid_until: LocalTime) {
        for ((lock, request), stage) in self.attempts.clone() {
            match stage {
                AttemptState::Wanted if self.random.chance(0.08) => self.cancel(lock, request),
                AttemptState::Held { until, .. } if now < until.min(valid_until) => {}
                // A program that drops a request right after the grant cancels it.
                AttemptState::Held { .. } if self.random.chance(0.2) => self.cancel(lock, request),
                AttemptState::Held { token, .. } => self.release(lock, token..=token),
                AttemptState::Wanted | AttemptState::Cancelled => {}
            }
        }
    }

    fn cancel(&mut self, lock: Lock, request: Sequence) {
        self.attempts.insert((lock, request), AttemptState::Cancelled);
        self.owed.push((lock, LockCommand::Cancel(request)));
    }

    /// Releases the lock, if the user holds it with one of these tokens.
    fn release(&mut self, lock: Lock, tokens: impl RangeBounds<Index>) {
        for ((at, request), stage) in self.attempts.clone() {
            if let AttemptState::Held { token, .. } = stage
                && at == lock
                && tokens.contains(&token)
            {
                self.attempts.remove(&(at, request));
                self.owed.push((lock, LockCommand::Release(request, token)));
            }
        }
    }

    /// A command was submitted. Some requests are dropped at once.
    pub(crate) fn submitted(&mut self, lock: Lock, sequence: Sequence, command: LockCommand) {
        match command {
            LockCommand::Acquire(_) if self.random.chance(0.05) => self.cancel(lock, sequence),
            LockCommand::Acquire(_) => _ = self.attempts.insert((lock, sequence), AttemptState::Wanted),
            LockCommand::Cancel(request) => _ = self.cancels.insert(sequence, (lock, request)),
            LockCommand::Release(..) => {}
        }
    }

    /// A request was answered. `None` if its outcome is unknown.
    pub(crate) fn acquired(
        &mut self,
        attempt: Attempt,
        reply: Option<Acquired>,
        context: &mut ClientContext<'_>,
    ) {
        match reply {
            Some(Acquired::Granted { token }) => self.granted(attempt, token, context),
            Some(Acquired::Held | Acquired::QueueFull | Acquired::Deleting) => self.end(attempt),
            // The request may still be queued, so the user cancels it.
            None if self.attempts.get(&attempt) == Some(&AttemptState::Wanted) => {
                self.cancel(attempt.0, attempt.1)
            }
            Some(Acquired::Waiting) | None => {}
        }
    }

    /// A request has certainly ended without the lock.
    pub(crate) fn end(&mut self, attempt: Attempt) {
        self.attempts.remove(&attempt);
    }

    /// A cancel was answered. Servers of an earlier version refuse it. Then the user retries.
    pub(crate) fn cancelled(&mut self, sequence: Sequence, refused: bool) {
        match self.cancels.remove(&sequence) {
            Some((lock, request)) if refused => self.owed.push((lock, LockCommand::Cancel(request))),
            Some(attempt) => self.end(attempt),
            None => {}
        }
    }

    pub(crate) fn told(&mut self, lock: Lock, event: LockEvent, context: &mut ClientContext<'_>) {
        match event {
            LockEvent::Granted { contender, token } => self.granted((lock, contender), token, context),
            LockEvent::TimedOut { contender } | LockEvent::Deleted { contender } => {
                self.end((lock, contender))
            }
            LockEvent::Revoked { token } => {
                context.coverage.count(Situation::LockRevoked, 1);
                self.release(lock, ..=token);
            }
        }
    }

    fn granted(&mut self, attempt: Attempt, token: Index, context: &mut ClientContext<'_>) {
        match self.attempts.get_mut(&attempt) {
            Some(stage @ AttemptState::Wanted) => {
                let hold = self.random.exponential(context.settings.demand.hold);
                *stage = AttemptState::Held { token, until: context.now + Duration::from_micros(hold) };
            }
            Some(AttemptState::Cancelled) => context.coverage.count(Situation::GrantCrossedCancel, 1),
            Some(AttemptState::Held { .. }) | None => {}
        }
    }
}

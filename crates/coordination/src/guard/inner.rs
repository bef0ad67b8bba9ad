//! The inside of a guard, and the lost guards that the program still keeps.
//!
//! `guard = lock.lock().await` drops the old guard only after the new one was granted. If the session has
//! survived the loss, the cluster still counts the old grant, and the task would wait for itself. So a
//! request ends the lost grants of its own task. A guard that another task has used keeps its grant, because
//! that task may still be stopping its work.

use std::collections::HashMap;
use std::panic::Location;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, ThreadId};
use std::time::Duration;

use atomix_resource::ResourceError;
use atomix_resource::grant::{Hold, Loss, Lost, WeakHold};
use parking_lot::Mutex;

/// A tokio task, or a thread outside of tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum User {
    Task(tokio::task::Id),
    Thread(ThreadId),
}

impl User {
    fn current() -> Self {
        tokio::task::try_id().map_or_else(|| User::Thread(thread::current().id()), User::Task)
    }
}

/// How the program has used one guard.
pub(crate) struct Usage {
    hold: WeakHold,
    /// The program's line that asked for the guard.
    location: &'static Location<'static>,
    /// The first task that asked for the guard's token, or whether it is valid.
    user: OnceLock<User>,
    /// Whether another task has asked too.
    is_shared: AtomicBool,
    /// The task that has asked last.
    latest: Mutex<Option<User>>,
    /// Whether the program has learned of the loss.
    is_lost: AtomicBool,
}

impl Usage {
    /// Gives the grant up if it is lost, unless another task has used the guard last. Returns whether the
    /// program still holds it.
    pub(crate) fn give_up_if_lost(&self) -> bool {
        let latest = *self.latest.lock();
        if latest.is_none_or(|user| user == User::current()) {
            self.hold.give_up_if_lost();
        }
        self.hold.is_held()
    }
}

/// A grant that the program holds.
pub(crate) struct GuardInner {
    hold: Hold,
    record: Record,
}

/// Removes a guard from its [`LostGuards`] when it is dropped.
struct Record {
    usage: Arc<Usage>,
    contender: Arc<dyn AsRef<LostGuards> + Send + Sync>,
}

impl GuardInner {
    pub(crate) fn new(
        hold: Hold,
        contender: Arc<dyn AsRef<LostGuards> + Send + Sync>,
        location: &'static Location<'static>,
    ) -> Self {
        let usage = Usage {
            hold: hold.downgrade(),
            location,
            user: OnceLock::new(),
            is_shared: AtomicBool::new(false),
            latest: Mutex::new(None),
            is_lost: AtomicBool::new(false),
        };
        GuardInner { hold, record: Record { usage: Arc::new(usage), contender } }
    }

    /// Returns the grant, for a task that uses its token.
    pub(crate) fn used(&self) -> &Hold {
        self.record.used();
        &self.hold
    }

    pub(crate) fn usage(&self) -> Arc<Usage> {
        self.record.usage.clone()
    }

    pub(crate) fn valid_for(&self) -> Duration {
        let user = self.record.used();
        let left = self.hold.valid_for();
        if left.is_zero() {
            self.record.lost(user);
        }
        left
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        if self.valid_for().is_zero() { self.hold.loss() } else { None }
    }

    pub(crate) async fn lost(&self) {
        let user = self.record.used();
        self.hold.lost().await;
        self.record.lost(user);
    }

    pub(crate) async fn run<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        let user = self.record.used();
        self.hold.run(work).await.inspect_err(|_| self.record.lost(user))
    }

    pub(crate) fn release(self) -> impl Future<Output = Result<(), ResourceError>> + Send + use<> {
        self.hold.release()
    }
}

impl Record {
    /// Notes that the current task uses the guard. Returns the guard's first user.
    fn used(&self) -> User {
        let current = User::current();
        let first = *self.usage.user.get_or_init(|| current);
        *self.usage.latest.lock() = Some(current);
        if first != current {
            self.usage.is_shared.store(true, Ordering::Release);
        }
        first
    }

    /// Notes that the program has learned of the loss.
    fn lost(&self, user: User) {
        if !self.usage.is_lost.swap(true, Ordering::AcqRel) {
            let mut kept = (*self.contender).as_ref().kept.lock();
            kept.by_user.entry(user).or_default().push(self.usage.clone());
            kept.is_logged = false;
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        let Some(user) = self.usage.user.get().filter(|_| self.usage.is_lost.load(Ordering::Acquire)) else {
            return;
        };
        let mut kept = (*self.contender).as_ref().kept.lock();
        let Some(guards) = kept.by_user.get_mut(user) else { return };
        guards.retain(|usage| !Arc::ptr_eq(usage, &self.usage));
        if guards.is_empty() {
            kept.by_user.remove(user);
        }
    }
}

/// The guards of one resource that the program keeps, although it has learned of their loss.
pub(crate) struct LostGuards {
    path: Box<str>,
    kept: Mutex<LostGuardTable>,
}

#[derive(Default)]
struct LostGuardTable {
    /// The guards, by their first user.
    by_user: HashMap<User, Vec<Arc<Usage>>>,
    /// Whether the log has named a guard since the last loss.
    is_logged: bool,
}

impl LostGuards {
    pub(crate) fn new(path: &str) -> Self {
        LostGuards { path: path.into(), kept: Mutex::default() }
    }

    /// Calls `end` for each lost guard that only the current task has used. Names one of the other lost
    /// guards in the log.
    pub(crate) fn end_own(&self, end: fn(&WeakHold)) {
        let mut kept = self.kept.lock();
        if kept.by_user.is_empty() {
            return;
        }
        let user = User::current();
        let guards = kept.by_user.remove(&user).unwrap_or_default();
        let (shared, own): (Vec<_>, Vec<_>) =
            guards.into_iter().partition(|usage| usage.is_shared.load(Ordering::Acquire));
        if !shared.is_empty() {
            kept.by_user.insert(user, shared);
        }
        let is_logged = std::mem::replace(&mut kept.is_logged, true);
        let others = kept.by_user.values().flatten().filter(|usage| usage.hold.is_held());
        let other = if is_logged { None } else { others.map(|usage| usage.location).min() };
        // `end` calls the session.
        drop(kept);
        for usage in own {
            end(&usage.hold);
        }
        if let Some(taken_at) = other {
            tracing::warn!(
                path = &*self.path,
                %taken_at,
                "another task is still holding a guard that was lost; a new request may have to wait until \
                 that task drops it"
            );
        }
    }
}

//! The implementation shared by all guard types, and the tracking of lost guards that haven't been dropped.
//!
//! In `guard = lock.lock().await?`, the old guard is dropped only after the new request succeeds. If the old
//! guard was lost but its session survived, the cluster still considers the lock held, so the task would
//! deadlock with itself. To prevent that, a new request first releases the lost guards that only the current
//! task has used. A guard that another task has used is left alone, because that task may still be stopping
//! its work.
//!
//! A task *uses* a guard when it reads the guard's token, checks its validity or runs work under it.

use std::collections::HashMap;
use std::panic::Location;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, ThreadId};
use std::time::Duration;

use atomix_resource::ResourceError;
use atomix_resource::grant::{Hold, Loss, Lost, WeakHold};
use parking_lot::Mutex;

/// Identifies the code that uses a guard: a tokio task, or a thread if the code isn't running in a task.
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

/// Records which tasks have used a guard, and whether the application knows that the guard is lost.
pub(crate) struct Usage {
    hold: WeakHold,
    /// The place in the application's code that requested the guard.
    location: &'static Location<'static>,
    /// The first task that used the guard.
    user: OnceLock<User>,
    /// Whether more than one task has used the guard.
    is_shared: AtomicBool,
    /// The task that used the guard most recently.
    latest: Mutex<Option<User>>,
    /// Whether the guard has reported its loss to the application.
    is_lost: AtomicBool,
}

impl Usage {
    /// Releases the lock, permit or leadership if the guard is lost, unless a different task used the guard
    /// last. Returns whether the application still holds it.
    pub(crate) fn give_up_if_lost(&self) -> bool {
        let latest = *self.latest.lock();
        if latest.is_none_or(|user| user == User::current()) {
            self.hold.give_up_if_lost();
        }
        self.hold.is_held()
    }
}

/// A held lock, permit or leadership, together with a record of its use. Every public guard type wraps one.
pub(crate) struct GuardInner {
    hold: Hold,
    record: Record,
}

/// Tracks how a guard is used. The guard is listed in [`LostGuards`] from the time that it reports its loss
/// until it is dropped.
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

    /// Records that the current task used the guard, and returns the `Hold` that the guard wraps.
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
    /// Records that the current task used the guard, and returns the first task that ever used it.
    fn used(&self) -> User {
        let current = User::current();
        let first = *self.usage.user.get_or_init(|| current);
        *self.usage.latest.lock() = Some(current);
        if first != current {
            self.usage.is_shared.store(true, Ordering::Release);
        }
        first
    }

    /// Records that the application knows that the guard is lost. `user` must be the first task that used the
    /// guard.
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

/// Tracks one resource's lost guards from the time that the application learns of the loss until it drops
/// them.
pub(crate) struct LostGuards {
    path: Box<str>,
    kept: Mutex<LostGuardTable>,
}

#[derive(Default)]
struct LostGuardTable {
    /// The lost guards, grouped by the first task that used each one.
    by_user: HashMap<User, Vec<Arc<Usage>>>,
    /// Whether we already checked if a lost guard might block a new request, and logged a warning if so. Each
    /// new loss resets this flag, so there is at most one warning per loss.
    is_logged: bool,
}

impl LostGuards {
    pub(crate) fn new(path: &str) -> Self {
        LostGuards { path: path.into(), kept: Mutex::default() }
    }

    /// Calls `end` on each lost guard that only the current task has used, and returns whether there was one.
    ///
    /// If another lost guard still holds its grant and could block the new request, logs a warning that says
    /// where that guard was acquired.
    pub(crate) fn end_own(&self, end: fn(&WeakHold)) -> bool {
        let mut kept = self.kept.lock();
        if kept.by_user.is_empty() {
            return false;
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
        // Unlock the table first, because `end` calls into the session.
        drop(kept);
        for usage in &own {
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
        !own.is_empty()
    }
}

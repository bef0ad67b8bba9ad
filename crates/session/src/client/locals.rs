//! Values that a client's handles to the same resource share with each other.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::watch;

/// The minimum table size at which entries for dropped values are swept out.
const FIRST_SWEEP: usize = 16;

/// A table of values that a client's handles share with each other, keyed by resource path and type.
///
/// The table only holds weak references to those values, so it doesn't keep them alive.
#[derive(Default)]
pub struct Locals(Mutex<LocalTable>);

#[derive(Default)]
struct LocalTable {
    /// The values that live as long as the client.
    kept: BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>,
    values: BTreeMap<(Arc<str>, TypeId), Weak<dyn Any + Send + Sync>>,
    /// The number of entries that remained after the last sweep. The next sweep runs when this has doubled.
    swept: usize,
    /// Has one receiver for each task that closing the client must wait for. The value is the longest time
    /// that one of those tasks has asked for.
    unfinished: watch::Sender<Duration>,
    /// The number of one-way messages that those tasks couldn't deliver.
    lost_messages: Arc<AtomicU64>,
}

/// Makes closing the client wait until this value is dropped.
#[doc(hidden)]
#[derive(Debug)]
pub struct ClosingDelay {
    time: watch::Sender<Duration>,
    _unfinished: watch::Receiver<Duration>,
    lost_messages: Arc<AtomicU64>,
}

impl ClosingDelay {
    /// Asks the client to wait at least this long after its session has closed.
    pub fn ask_for(&self, time: Duration) {
        self.time.send_modify(|longest| *longest = time.max(*longest));
    }

    /// Makes closing the client report that this many more one-way messages were lost.
    pub fn report_lost(&self, messages: u64) {
        self.lost_messages.fetch_add(messages, Ordering::Relaxed);
    }
}

impl Locals {
    /// Returns the client's only value of type `T`, which is kept until the client is dropped.
    #[doc(hidden)]
    pub fn kept<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let value = table.kept.entry(TypeId::of::<T>()).or_insert_with(|| Arc::new(T::default()));
        value.clone().downcast().unwrap_or_default()
    }

    /// Returns the shared value of type `T` for `path`, creating it if necessary.
    ///
    /// An existing value is returned if it is still alive and `fits` returns `true` for it. Otherwise,
    /// `create` is called to make a new value, which replaces the old one in the table.
    ///
    /// Both closures run while the table is locked, so they must not use the table.
    pub fn get_or_create<T: Send + Sync + 'static>(
        &self,
        path: &Arc<str>,
        fits: impl FnOnce(&T) -> bool,
        create: impl FnOnce() -> Arc<T>,
    ) -> Arc<T> {
        let key = (path.clone(), TypeId::of::<T>());
        let mut table = self.table();
        let found = table.values.get(&key).and_then(|value| value.upgrade()?.downcast::<T>().ok());
        if let Some(found) = found.as_ref().filter(|found| fits(found)) {
            return found.clone();
        }
        let value = create();
        let erased: Arc<dyn Any + Send + Sync> = value.clone();
        table.values.insert(key, Arc::downgrade(&erased));
        if table.values.len() >= FIRST_SWEEP.max(2 * table.swept) {
            table.values.retain(|_, value| value.strong_count() > 0);
            table.swept = table.values.len();
        }
        // Unlock the table first. `found` may be the last reference to the old value, whose `Drop` may use
        // the table.
        drop(table);
        drop(found);
        value
    }

    /// Makes closing the client wait until the returned value is dropped.
    ///
    /// This is for a task that has work to finish outside the cluster, such as delivering a bus's messages.
    /// The session closes first, and the task must then say how much time it needs.
    #[doc(hidden)]
    #[must_use]
    pub fn delay_closing(&self) -> ClosingDelay {
        let time = self.unfinished();
        ClosingDelay {
            _unfinished: time.subscribe(),
            time,
            lost_messages: self.table().lost_messages.clone(),
        }
    }

    /// Returns the sum of the numbers that were passed to [`ClosingDelay::report_lost`].
    #[doc(hidden)]
    #[must_use]
    pub fn lost_messages(&self) -> u64 {
        self.table().lost_messages.load(Ordering::Relaxed)
    }

    /// Returns the longest time that was passed to [`ClosingDelay::ask_for`].
    #[doc(hidden)]
    #[must_use]
    pub fn closing_time(&self) -> Duration {
        *self.unfinished().borrow()
    }

    /// Waits until all values from [`Locals::delay_closing`] have been dropped.
    #[doc(hidden)]
    pub async fn finished(&self) {
        self.unfinished().closed().await;
    }

    fn unfinished(&self) -> watch::Sender<Duration> {
        self.table().unfinished.clone()
    }

    fn table(&self) -> MutexGuard<'_, LocalTable> {
        // Ignoring poisoning is safe, because a closure that panics leaves the table unchanged.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Locals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Locals").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(locals: &Locals, path: &str, new: u32) -> Arc<u32> {
        locals.get_or_create(&path.into(), |value| *value != 0, || Arc::new(new))
    }

    #[test]
    fn a_value_is_shared_while_it_lives_and_fits() {
        let locals = Locals::default();
        let first = get(&locals, "/a", 1);
        assert_eq!((*get(&locals, "/a", 2), *get(&locals, "/b", 3)), (1, 3));
        drop(first);
        let _unfit = get(&locals, "/a", 0);
        assert_eq!(*get(&locals, "/a", 4), 4);
    }

    #[test]
    fn dropped_values_do_not_fill_the_table() {
        let locals = Locals::default();
        for path in 0..1_000 {
            get(&locals, &format!("/{path}"), 1);
        }
        assert!(locals.0.lock().unwrap().values.len() <= FIRST_SWEEP);
    }
}

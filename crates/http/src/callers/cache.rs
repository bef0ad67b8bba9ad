//! Keeps values that a client has opened, by their type and name, until they have been idle for a while.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// How long an unused value is kept.
const IDLE: Duration = Duration::from_secs(10);
/// How much longer that is for each value in the cache, because a caller that uses many resources in turn takes
/// longer to come back to the first one.
const IDLE_PER_VALUE: Duration = Duration::from_millis(5);
/// The number of idle values that every cache may keep.
const OWN_PLACES: usize = 512;
/// The number of further handles that all clients of a gateway may keep together.
pub(super) const SPARE_HANDLES: usize = 65_536;

type Values = HashMap<(TypeId, String), Cached>;

pub(crate) struct Cache {
    values: Mutex<Values>,
    spare_places: Option<Arc<Semaphore>>,
}

struct Cached {
    value: Arc<dyn Any + Send + Sync>,
    used: Instant,
    _spare_place: Option<OwnedSemaphorePermit>,
}

impl Cached {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.value) > 1
    }
}

impl Cache {
    /// Creates a cache that takes a permit from `spare_places` for each value beyond its own places.
    pub(super) fn new(spare_places: Option<Arc<Semaphore>>) -> Self {
        Cache { values: Mutex::default(), spare_places }
    }

    /// Returns the value with this type and name, and marks it as recently used.
    pub(crate) fn get<T: Send + Sync + 'static>(&self, name: &str) -> Option<Arc<T>> {
        let mut values = self.values.lock();
        let cached = values.get_mut(&(TypeId::of::<T>(), name.into()))?;
        cached.used = Instant::now();
        cached.value.clone().downcast().ok()
    }

    /// Caches a value. If a concurrent request already cached one with this type and name, returns that instead.
    pub(crate) fn insert<T: Send + Sync + 'static>(&self, name: &str, value: T) -> Arc<T> {
        let value = Arc::new(value);
        let mut values = self.values.lock();
        let is_full = values.len() >= OWN_PLACES;
        let spare = self.spare_places.clone().filter(|_| is_full);
        let place = spare.and_then(|places| places.try_acquire_owned().ok());
        if is_full && place.is_none() {
            drop_older_half(&mut values);
        }
        let new = || Cached { value: value.clone(), used: Instant::now(), _spare_place: place };
        let cached = values.entry((TypeId::of::<T>(), name.into())).or_insert_with(new);
        cached.value.clone().downcast().unwrap_or(value)
    }

    pub(crate) fn remove<T: 'static>(&self, name: &str) {
        self.values.lock().remove(&(TypeId::of::<T>(), name.into()));
    }

    /// Makes room if the cache has outgrown its own places, and returns whether it did.
    pub(super) fn shrink(&self) -> bool {
        drop_older_half(&mut self.values.lock())
    }

    pub(super) fn close_idle(&self) {
        let (mut values, now) = (self.values.lock(), Instant::now());
        let longest = IDLE + IDLE_PER_VALUE * u32::try_from(values.len()).unwrap_or(u32::MAX);
        values.retain(|_, cached| {
            if cached.is_in_use() {
                cached.used = now;
            }
            now.saturating_duration_since(cached.used) < longest
        });
    }
}

/// Drops the less recently used half of the idle values, unless they fit in the cache's own places.
fn drop_older_half(values: &mut Values) -> bool {
    let mut idle =
        Vec::from_iter(values.values().filter(|cached| !cached.is_in_use()).map(|cached| cached.used));
    let (is_full, middle) = (idle.len() >= OWN_PLACES, idle.len() / 2);
    if is_full {
        let median = *idle.select_nth_unstable(middle).1;
        values.retain(|_, cached| cached.is_in_use() || cached.used > median);
    }
    is_full
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Uses `count` values in turn, one per millisecond, and returns how many had to be opened.
    async fn misses(cache: &Cache, count: usize) -> usize {
        let mut misses = 0;
        for number in 0..count {
            if cache.get::<usize>(&number.to_string()).is_none() {
                cache.insert(&number.to_string(), number);
                misses += 1;
            }
            advance(Duration::from_millis(1)).await;
            if number % 1_000 == 0 {
                cache.close_idle();
            }
        }
        misses
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_round_over_many_values_opens_each_once() {
        let cache = Cache::new(Some(Arc::new(Semaphore::new(SPARE_HANDLES))));
        assert_eq!([misses(&cache, 20_000).await, misses(&cache, 20_000).await], [20_000, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn caches_share_the_spare_places_and_keep_their_own() {
        let places = Arc::new(Semaphore::new(1_000));
        let [large, small] = [(); 2].map(|()| Cache::new(Some(places.clone())));
        misses(&large, OWN_PLACES + 1_000).await;
        assert_eq!(places.available_permits(), 0);
        assert_eq!([misses(&small, OWN_PLACES).await, misses(&small, OWN_PLACES).await], [OWN_PLACES, 0]);
        misses(&small, 5_000).await;
        assert!(small.values.lock().len() <= OWN_PLACES);
        advance(Duration::from_secs(60)).await;
        large.close_idle();
        assert_eq!(places.available_permits(), 1_000);
    }
}

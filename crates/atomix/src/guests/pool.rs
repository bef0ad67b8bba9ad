//! A cache with one entry for each of a gateway's callers. All requests with the same token or certificate
//! use the same entry, and therefore the same sessions.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::Guest;

/// The maximum number of new guests that can be admitted concurrently. Each admission may open a connection
/// to every server.
const MAX_ADMISSIONS: usize = 8;
/// How long a guest can go without a request before its entry is dropped.
const IDLE: Duration = Duration::from_secs(60);

/// The reason why a pool couldn't provide a client for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolError {
    /// The pool is full, and all of its guests have requests in progress. The value is the pool's capacity.
    Full(usize),
    /// The request timed out while it waited for other new guests to be admitted.
    Crowded,
    /// The request timed out while it waited for another request to finish connecting.
    Connecting,
}

/// A bounded cache of the state that a gateway keeps for each guest, such as a client.
///
/// An entry is never dropped while a request is using it.
pub struct Pool<T> {
    maximum: usize,
    wait_timeout: Duration,
    /// Each guest's entry and the time of its last request, keyed by `Guest::identity`.
    entries: Mutex<HashMap<String, (Arc<T>, Instant)>>,
    admissions: Semaphore,
}

impl<T> Pool<T> {
    /// Creates an empty pool for up to `maximum` guests.
    ///
    /// `wait_timeout` limits how long a new guest waits for other guests to be admitted.
    #[must_use]
    pub fn new(maximum: usize, wait_timeout: Duration) -> Self {
        Pool { maximum, wait_timeout, entries: Mutex::default(), admissions: Semaphore::new(MAX_ADMISSIONS) }
    }

    /// Returns a guest's entry. If the guest is new, awaits `admit` to check the guest and create the entry.
    ///
    /// The pool limits the number of concurrent admissions, so that a burst of requests can't exhaust the
    /// file descriptors. If the pool is full, it evicts the guest that has been idle the longest.
    ///
    /// # Errors
    /// Returns the error from `admit`, or a [`PoolError`] if the guest can't be admitted.
    pub async fn get<E: From<PoolError>>(
        &self,
        guest: &Guest,
        admit: impl Future<Output = Result<T, E>>,
    ) -> Result<Arc<T>, E> {
        if let Some(known) = self.find(guest) {
            return Ok(known);
        }
        let _turn =
            timeout(self.wait_timeout, self.admissions.acquire()).await.map_err(|_| PoolError::Crowded)?;
        if let Some(known) = self.find(guest) {
            return Ok(known);
        }
        let (identity, new) = (guest.identity(), Arc::new(admit.await?));
        let mut entries = self.entries.lock();
        if entries.len() >= self.maximum && !entries.contains_key(&identity) {
            let unused = entries.iter().filter(|(_, (entry, _))| Arc::strong_count(entry) == 1);
            let oldest =
                unused.min_by_key(|(_, (_, used))| *used).ok_or(PoolError::Full(self.maximum))?.0.clone();
            entries.remove(&oldest);
        }
        Ok(entries.entry(identity).or_insert((new, Instant::now())).0.clone())
    }

    /// Returns a guest's entry, or `None` if the guest isn't in the pool.
    pub fn find(&self, guest: &Guest) -> Option<Arc<T>> {
        let identity = guest.identity();
        let mut entries = self.entries.lock();
        let (entry, used) = entries.get_mut(&identity)?;
        *used = Instant::now();
        Some(entry.clone())
    }

    /// Removes a guest's entry. Call this when the cluster no longer accepts the guest's credentials.
    pub fn remove(&self, guest: &Guest) {
        self.entries.lock().remove(&guest.identity());
    }

    /// Drops the entries that have been idle for a minute, and returns the remaining ones.
    pub fn sweep(&self) -> Vec<Arc<T>> {
        let mut entries = self.entries.lock();
        entries.retain(|_, (entry, used)| Arc::strong_count(entry) > 1 || used.elapsed() < IDLE);
        entries.values().map(|(entry, _)| entry.clone()).collect()
    }
}

impl<T> fmt::Debug for Pool<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").field("maximum", &self.maximum).finish_non_exhaustive()
    }
}

/// A shared client that connects on first use, and reconnects after it has ended.
///
/// Only one request connects at a time, and the others reuse its client.
#[derive(Debug)]
pub struct OnDemand<C> {
    has_ended: fn(&C) -> bool,
    client: Mutex<Option<Arc<C>>>,
    connecting: tokio::sync::Mutex<()>,
}

impl<C> OnDemand<C> {
    /// Creates an `OnDemand` without a client. The `has_ended` function tells it when a client must be
    /// replaced.
    #[must_use]
    pub fn new(has_ended: fn(&C) -> bool) -> Self {
        OnDemand { has_ended, client: Mutex::default(), connecting: tokio::sync::Mutex::default() }
    }

    /// Returns the current client, or `None` if there is no client or it has ended.
    pub fn present(&self) -> Option<Arc<C>> {
        self.client.lock().clone().filter(|client| !(self.has_ended)(client))
    }

    /// Returns the current client, awaiting `connect` to create one if necessary.
    ///
    /// If another request is already connecting, this method waits for it for up to `wait_timeout`.
    ///
    /// # Errors
    /// Returns the error from `connect`, or [`PoolError::Connecting`] if the wait times out.
    pub async fn get<E: From<PoolError>>(
        &self,
        wait_timeout: Duration,
        connect: impl Future<Output = Result<C, E>>,
    ) -> Result<Arc<C>, E> {
        let _turn = timeout(wait_timeout, self.connecting.lock()).await.map_err(|_| PoolError::Connecting)?;
        if let Some(client) = self.present() {
            return Ok(client);
        }
        let client = Arc::new(connect.await?);
        *self.client.lock() = Some(client.clone());
        Ok(client)
    }

    /// Discards a client that is no longer usable. Does nothing if that client was already replaced.
    pub fn discard(&self, client: &Arc<C>) {
        self.client.lock().take_if(|kept| Arc::ptr_eq(kept, client));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn get(pool: &Pool<u8>, name: &str, new: u8) -> Result<Arc<u8>, PoolError> {
        pool.get(&Guest::Certificate(name.into()), async { Ok(new) }).await
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_idle_guest_gives_way() {
        let pool = Pool::new(2, Duration::from_secs(1));
        let busy = get(&pool, "a", 1).await.unwrap();
        get(&pool, "b", 2).await.unwrap();
        assert_eq!(get(&pool, "b", 9).await, Ok(2.into()));
        let third = get(&pool, "c", 3).await.unwrap();
        assert_eq!(get(&pool, "b", 9).await, Err(PoolError::Full(2)));
        drop(third);
        tokio::time::advance(IDLE).await;
        assert_eq!(pool.sweep(), [busy]);
    }
}

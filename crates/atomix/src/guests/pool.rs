//! The callers of a gateway. All requests with one token or certificate share one entry, and so its sessions.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::Guest;

/// Maximum number of new guests whose admission runs at one time. Each may need a connection to each server.
const MAX_ADMISSIONS: usize = 8;
/// Time without a request after which a guest's entry is dropped.
const IDLE: Duration = Duration::from_secs(60);

/// Why a pool has no client for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolError {
    /// This many guests have requests in progress.
    Full(usize),
    /// Earlier admissions have not ended in time.
    Crowded,
    /// Another request has been connecting for too long.
    Connecting,
}

/// The state that a gateway keeps for each guest, such as a client. An entry is never dropped while a request
/// uses it.
pub struct Pool<T> {
    maximum: usize,
    wait_timeout: Duration,
    /// By identity, with the time of the last request.
    entries: Mutex<HashMap<String, (Arc<T>, Instant)>>,
    admissions: Semaphore,
}

impl<T> Pool<T> {
    /// Returns an empty pool. A new guest waits at most `wait_timeout` for earlier admissions.
    #[must_use]
    pub fn new(maximum: usize, wait_timeout: Duration) -> Self {
        Pool { maximum, wait_timeout, entries: Mutex::default(), admissions: Semaphore::new(MAX_ADMISSIONS) }
    }

    /// Returns the entry of a guest. `admit` checks a new guest, and makes the entry. Concurrent admissions
    /// are limited, so that a burst of requests can't use up file descriptors. A full pool evicts the guest
    /// that has been idle longest.
    ///
    /// # Errors
    /// That of `admit`, or a [`PoolError`].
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

    /// Returns the entry of a guest that has been admitted.
    pub fn find(&self, guest: &Guest) -> Option<Arc<T>> {
        let identity = guest.identity();
        let mut entries = self.entries.lock();
        let (entry, used) = entries.get_mut(&identity)?;
        *used = Instant::now();
        Some(entry.clone())
    }

    /// Forgets a guest that the cluster no longer admits.
    pub fn remove(&self, guest: &Guest) {
        self.entries.lock().remove(&guest.identity());
    }

    /// Drops the entries that have been idle for a minute, and returns the others.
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

/// A client that connects at its first use, and again after it has ended. One request connects for all.
#[derive(Debug)]
pub struct OnDemand<C> {
    has_ended: fn(&C) -> bool,
    client: Mutex<Option<Arc<C>>>,
    connecting: tokio::sync::Mutex<()>,
}

impl<C> OnDemand<C> {
    /// Returns an `OnDemand` that has no client yet.
    #[must_use]
    pub fn new(has_ended: fn(&C) -> bool) -> Self {
        OnDemand { has_ended, client: Mutex::default(), connecting: tokio::sync::Mutex::default() }
    }

    /// Returns the client, unless there is none or it has ended.
    pub fn present(&self) -> Option<Arc<C>> {
        self.client.lock().clone().filter(|client| !(self.has_ended)(client))
    }

    /// Returns the present client, or runs `connect`. It waits for another request's attempt for at most
    /// `wait_timeout`.
    ///
    /// # Errors
    /// That of `connect`, or [`PoolError::Connecting`].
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

    /// Drops a client that is of no more use, unless another one has replaced it.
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

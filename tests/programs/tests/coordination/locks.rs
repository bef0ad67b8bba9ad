//! Checks mutual exclusion under faults for locks, read-write locks, semaphores, and an external store that
//! is protected by fencing.

use std::time::Duration;

use atomix::coordination::{Fence, FenceError, Token};
use atomix::{Atomix, DistributedLock, DistributedReadWriteLock, DistributedSemaphore, LockError};
use atomix_programs::simulate_known;
use atomix_sim::{Fault, Result, Service, mark};
use atomix_testkit::loopback::started;

use crate::coordination::client::{Client, exercise, expect};
use crate::coordination::guards::{Grants, Ways};

#[rustfmt::skip]
const MARKS: &[&str] = &[
    "lock.lock", "lock.try_lock", "lock.try_lock_for", "lock.holder", "lock.queue_len", "lock.delete_forced",
    "read_write_lock.read", "read_write_lock.try_read", "read_write_lock.try_read_for",
    "read_write_lock.write", "read_write_lock.try_write", "read_write_lock.try_write_for",
    "read_write_lock.readers",
    "semaphore.acquire", "semaphore.try_acquire", "semaphore.try_acquire_for", "semaphore.available",
    "semaphore.inspect",
    "lock_guard.run", "lock_guard.unlock", "read_guard.run", "read_guard.unlock", "permit.run",
    "permit.release", "guard.lost", "fence.check", "fence.greatest", "fence.stale",
];
const PERMITS: u32 = 3;

#[test]
fn locks_and_semaphores_exclude() {
    simulate_known(MARKS, 10, &[9], |world| {
        let model = Model {
            lock: Grants::new("lock", 1),
            deleted: Grants::new("deleted lock", 1),
            read_write: Grants::new("read-write lock", 1_000),
            semaphore: Grants::new("semaphore", PERMITS),
            store: world.service("store", Store { fence: Fence::in_memory(), count: 0 }),
        };
        // Few drawn faults pause a holder at the store until the next one has been there.
        if world.random(0..3) == 0 {
            world.inject("store", Fault::PauseAtCall, Duration::from_secs(8));
        }
        exercise(world, model, program, audit);
    });
}

struct Model {
    lock: Grants,
    deleted: Grants,
    read_write: Grants,
    semaphore: Grants,
    store: Service<Store>,
}

/// A counter outside the cluster, which the lock protects.
struct Store {
    fence: Fence,
    count: u64,
}

impl Store {
    fn admit(&mut self, token: Token) -> Result<(), FenceError> {
        self.fence.check(token).inspect_err(|_| mark("fence.stale"))?;
        mark("fence.check");
        assert_eq!(self.fence.greatest(), Some(token), "the fence accepts a former holder");
        mark("fence.greatest");
        Ok(())
    }
}

async fn program(client: &Client, model: &Model) -> Result {
    let lock = client.atomix.lock("/lock").await?;
    let read_write = client.atomix.read_write_lock("/read-write").await?;
    let semaphore = client.atomix.semaphore("/semaphore", PERMITS).await?;
    assert_eq!([lock.path(), read_write.path(), semaphore.path()], ["/lock", "/read-write", "/semaphore"]);
    let activities = async {
        tokio::join!(
            client.repeat("lock", async || match client.burst() {
                1 => count(client, model, &lock).await,
                requests => queue(model, &lock, requests).await,
            }),
            client.repeat("deletion", async || lock_or_delete(client, model).await),
            client.repeat("read-write lock", async || match client.one_in(3) {
                true => write(client, model, &read_write).await,
                false => read(client, model, &read_write).await,
            }),
            client.repeat("semaphore", async || acquire(client, model, &semaphore).await),
        )
    };
    client.run(activities).await
}

/// Checks that cancelled and timed-out requests have left nothing behind.
async fn audit(atomix: &Atomix, _: &Model) -> Result {
    for path in ["/lock", "/deleted", "/read-write"] {
        let lock = atomix.lock(path).await?;
        expect(path, (lock.holder().await?, lock.queue_len().await?), (None, 0))?;
    }
    mark("lock.queue_len");
    expect("readers", atomix.read_write_lock("/read-write").await?.readers().await?, 0)?;
    let found = atomix.semaphore("/semaphore", PERMITS).await?.inspect().await?;
    expect("semaphore", (found.available, found.waiting), (PERMITS, 0))
}

/// Takes the lock, and adds one to the store's counter.
async fn count(client: &Client, model: &Model, lock: &DistributedLock) -> Result {
    let ways = Ways {
        wait: ("lock.lock", async || lock.lock().await),
        attempt: ("lock.try_lock", async || lock.try_lock().await),
        limited: ("lock.try_lock_for", async |limit| lock.try_lock_for(limit).await),
    };
    let Some(guard) = ways.ask(client).await? else { return Ok(()) };
    let token = guard.token();
    let held = model.lock.exclusive(token, guard);
    held.hold(client, async |held| {
        if let Err(error) = increment(&model.store, token).await {
            assert!(!held.is_valid(), "the fence refuses a valid guard: {error}");
        }
        let holder = lock.holder().await?.map(|holder| holder.token);
        assert!(holder == Some(token) || !held.is_valid(), "{holder:?} holds the lock of {token}");
        mark("lock.holder");
        Ok(())
    })
    .await
}

async fn increment(store: &Service<Store>, token: Token) -> Result<(), FenceError> {
    let read = store.call(move |store| store.admit(token).map(|()| store.count)).await?;
    let write = move |store: &mut Store| {
        store.admit(token)?;
        assert_eq!(store.count, read, "another holder has written between this one's read and write");
        store.count += 1;
        Ok(())
    };
    store.call(write).await
}

/// Makes many requests at once. Unless they are granted in their order, this waits for ever.
async fn queue(model: &Model, lock: &DistributedLock, requests: u64) -> Result {
    for request in (0..requests).map(|_| started(lock.lock())).collect::<Vec<_>>() {
        let guard = request.await?;
        model.lock.exclusive(guard.token(), guard);
    }
    Ok(())
}

/// Uses a lock that is deleted by force now and then. Its holders still exclude each other.
async fn lock_or_delete(client: &Client, model: &Model) -> Result {
    if client.one_in(8) {
        client.atomix.delete_forced("/deleted").await?;
        mark("lock.delete_forced");
        return Ok(());
    }
    match client.atomix.lock("/deleted").await?.lock().await {
        Ok(guard) => model.deleted.exclusive(guard.token(), guard).hold(client, async |_| Ok(())).await,
        Err(LockError::Deleted) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

async fn read(client: &Client, model: &Model, lock: &DistributedReadWriteLock) -> Result {
    let ways = Ways {
        wait: ("read_write_lock.read", async || lock.read().await),
        attempt: ("read_write_lock.try_read", async || lock.try_read().await),
        limited: ("read_write_lock.try_read_for", async |limit| lock.try_read_for(limit).await),
    };
    let Some(guard) = ways.ask(client).await? else { return Ok(()) };
    let held = model.read_write.shared(1, guard);
    held.hold(client, async |held| {
        assert!(lock.readers().await? > 0 || !held.is_valid(), "a reader is not counted");
        mark("read_write_lock.readers");
        Ok(())
    })
    .await
}

async fn write(client: &Client, model: &Model, lock: &DistributedReadWriteLock) -> Result {
    let ways = Ways {
        wait: ("read_write_lock.write", async || lock.write().await),
        attempt: ("read_write_lock.try_write", async || lock.try_write().await),
        limited: ("read_write_lock.try_write_for", async |limit| lock.try_write_for(limit).await),
    };
    let Some(guard) = ways.ask(client).await? else { return Ok(()) };
    let held = model.read_write.exclusive(guard.token(), guard);
    held.hold(client, async |held| {
        assert!(lock.readers().await? == 0 || !held.is_valid(), "there are readers beside a writer");
        Ok(())
    })
    .await
}

async fn acquire(client: &Client, model: &Model, semaphore: &DistributedSemaphore) -> Result {
    let permits = 1 + client.random(0..PERMITS.into()) as u32;
    let ways = Ways {
        wait: ("semaphore.acquire", async || semaphore.acquire(permits).await),
        attempt: ("semaphore.try_acquire", async || semaphore.try_acquire(permits).await),
        limited: ("semaphore.try_acquire_for", async |limit| semaphore.try_acquire_for(permits, limit).await),
    };
    let Some(permit) = ways.ask(client).await? else { return Ok(()) };
    let held = model.semaphore.shared(permits, permit);
    held.hold(client, async |held| {
        let available = if client.one_in(2) {
            semaphore.available().await.inspect(|_| mark("semaphore.available"))?
        } else {
            let found = semaphore.inspect().await.inspect(|_| mark("semaphore.inspect"))?;
            let taken: u32 = found.holders.iter().map(|(_, permits)| permits).sum();
            assert_eq!(found.available + taken, PERMITS, "{found:?}");
            found.available
        };
        assert!(available + permits <= PERMITS || !held.is_valid(), "held permits are available");
        Ok(())
    })
    .await
}

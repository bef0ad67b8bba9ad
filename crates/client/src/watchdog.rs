//! Keeps a session's driver running while a task of the program computes without an await.
//!
//! Tokio has two ways to starve the driver although the runtime has idle threads:
//!
//! - Only one idle thread polls sockets and timers. If it begins a long task, the others go on sleeping. So
//!   the watchdog spawns an empty task now and then, which wakes one of them.
//! - A task that wakes the driver keeps it in a slot of its own thread, from which no other thread steals. So
//!   if the driver was woken but does not run, the watchdog spawns a new task that takes it over.
//!
//! If tasks block all threads and yield now and then, a timer wakes its task only after two of their steps. A
//! wake from another thread needs one. So the watchdog wakes the drivers during each such stall.
//!
//! The driver stays on the program's runtime. If all threads stand still, the session expires, and other
//! clients get its locks.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::Duration;

use atomix_session::{SharedCore, Task};
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};

/// Time between two rounds. Two of them are well below the time for which a client waits for a response.
const ROUND: Duration = Duration::from_millis(50);
/// Number of rounds after which a runtime that runs no new task has stalled.
const STALL_ROUNDS: u64 = 4;

/// The drivers on each runtime of this process. `None` while the watchdog has no thread.
static WATCHED: Mutex<Option<HashMap<tokio::runtime::Id, Runtime>>> = Mutex::new(None);

struct Runtime {
    handle: Handle,
    drivers: Vec<WatchedDriver>,
    /// Shared with the tasks of the last round, until they have run. A runtime that stands still gets no
    /// further ones.
    unfinished: Arc<()>,
    /// Number of rounds for which those tasks have waited.
    missed_rounds: u64,
}

struct WatchedDriver {
    /// Only tasks upgrade it, because a driver must be dropped within its runtime to close its session.
    driver: Weak<Driver>,
    core: Weak<SharedCore>,
    relay: Arc<Relay>,
    /// The count of polls in the last round, if the driver was waiting for its turn then.
    ready_at: Option<u64>,
}

/// A future that any task can take over.
struct Driver {
    future: Mutex<Option<Task>>,
    /// Number of the task that polls the future.
    owner: AtomicU64,
    relay: Arc<Relay>,
}

/// Wakes the task that owns a driver, and notes that.
struct Relay {
    is_woken: AtomicBool,
    polls: AtomicU64,
    owner: Mutex<Waker>,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_woken.swap(true, Ordering::AcqRel) {
            let owner = self.owner.lock().clone();
            owner.wake();
        }
    }
}

/// Spawns the driver of a session. A runtime with one thread needs no watchdog, because it has no idle
/// thread.
pub(crate) fn spawn(
    runtime: &Handle,
    core: &Arc<SharedCore>,
    driver: impl Future<Output = ()> + Send + 'static,
) {
    if runtime.runtime_flavor() != RuntimeFlavor::MultiThread {
        runtime.spawn(driver);
        return;
    }
    let driver = Arc::new(Driver {
        future: Mutex::new(Some(Box::pin(driver))),
        owner: AtomicU64::new(0),
        relay: Arc::new(Relay {
            is_woken: AtomicBool::new(true),
            polls: AtomicU64::new(0),
            owner: Mutex::new(Waker::noop().clone()),
        }),
    });
    watch(runtime, core, &driver);
    runtime.spawn(take_over(driver));
}

/// Polls a driver until it has ended, or another task has taken it over.
async fn take_over(driver: Arc<Driver>) {
    let number = driver.owner.fetch_add(1, Ordering::AcqRel) + 1;
    let waker = Waker::from(driver.relay.clone());
    let mut is_first = true;
    poll_fn(|cx| {
        let mut future = driver.future.lock();
        let Some(running) = future.as_mut() else { return Poll::Ready(()) };
        if driver.owner.load(Ordering::Acquire) != number {
            // Another task has taken the driver over.
            return Poll::Ready(());
        }
        let last = std::mem::replace(&mut *driver.relay.owner.lock(), cx.waker().clone());
        if std::mem::take(&mut is_first) {
            // The former owner must end, because it keeps the driver alive.
            last.wake();
        }
        driver.relay.is_woken.swap(false, Ordering::AcqRel);
        driver.relay.polls.fetch_add(1, Ordering::Relaxed);
        let polled = running.as_mut().poll(&mut Context::from_waker(&waker));
        if polled.is_ready() {
            *future = None;
        }
        polled
    })
    .await;
}

fn watch(handle: &Handle, core: &Arc<SharedCore>, driver: &Arc<Driver>) {
    let mut watched = WATCHED.lock();
    // If the thread can't start, the driver runs without a watchdog.
    if watched.is_none() && thread::Builder::new().name("atomix-watchdog".into()).spawn(run).is_err() {
        return;
    }
    let new = || Runtime {
        handle: handle.clone(),
        drivers: Vec::new(),
        unfinished: Arc::new(()),
        missed_rounds: 0,
    };
    let runtime = watched.get_or_insert_default().entry(handle.id()).or_insert_with(new);
    runtime.drivers.push(WatchedDriver {
        driver: Arc::downgrade(driver),
        core: Arc::downgrade(core),
        relay: driver.relay.clone(),
        ready_at: None,
    });
}

/// Runs rounds until no driver is left.
fn run() {
    loop {
        thread::sleep(ROUND);
        let mut watched = WATCHED.lock();
        let Some(runtimes) = watched.as_mut() else { return };
        runtimes.retain(|_, runtime| runtime.round());
        if runtimes.is_empty() {
            *watched = None;
            return;
        }
    }
}

impl Runtime {
    /// Returns whether a driver is left.
    fn round(&mut self) -> bool {
        self.drivers.retain(|watched| watched.driver.strong_count() > 0);
        let has_last_round_run = Arc::strong_count(&self.unfinished) == 1;
        self.missed_rounds = if has_last_round_run { 0 } else { self.missed_rounds + 1 };
        if self.missed_rounds == STALL_ROUNDS {
            for core in self.drivers.iter().filter_map(|watched| watched.core.upgrade()) {
                core.wake();
            }
        }
        if has_last_round_run {
            let starved: Vec<_> = self.drivers.iter_mut().filter_map(WatchedDriver::starved).collect();
            let unfinished = self.unfinished.clone();
            self.handle.spawn(async move {
                for driver in starved.iter().filter_map(Weak::upgrade) {
                    tokio::spawn(take_over(driver));
                }
                drop(unfinished);
            });
        }
        !self.drivers.is_empty()
    }
}

impl WatchedDriver {
    /// Returns the driver if it has waited for its turn since the last round.
    fn starved(&mut self) -> Option<Weak<Driver>> {
        let relay = &self.relay;
        let ready_at = relay.is_woken.load(Ordering::Acquire).then(|| relay.polls.load(Ordering::Relaxed));
        let last = std::mem::replace(&mut self.ready_at, ready_at);
        let is_starved = ready_at.is_some() && ready_at == last;
        is_starved.then(|| self.driver.clone())
    }
}

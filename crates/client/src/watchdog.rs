//! Keeps a session's driver running while one of the application's tasks computes without yielding.
//!
//! Tokio can starve the driver in two ways even though the runtime has idle threads:
//!
//! - Only one idle thread polls sockets and timers. If that thread starts a long task, the others keep
//!   sleeping. The watchdog therefore spawns an empty task periodically, which wakes one of them.
//! - When a task wakes the driver, tokio puts the driver in that thread's LIFO slot, which other threads
//!   can't steal from. If the driver was woken but doesn't run, the watchdog spawns a new task to take it
//!   over.
//!
//! The watchdog also helps when tasks block every thread and yield only occasionally. A task that is woken by
//! a timer then has to wait for two of those blocking steps, but a task that is woken from another thread
//! waits for only one. The watchdog therefore wakes the drivers once during each such stall.
//!
//! The watchdog is a single thread that checks every runtime at a fixed interval, in what we call a *round*.
//! The driver itself deliberately remains on the application's runtime. If all of the runtime's threads hang,
//! the session expires and other clients can acquire its locks.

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

/// The interval between the watchdog's checks, which are called rounds. Detecting a starved driver takes two
/// rounds, and that must be much shorter than the client's response timeout.
const ROUND: Duration = Duration::from_millis(50);
/// A runtime is considered stalled if the watchdog's task hasn't run on it after this many rounds.
const STALL_ROUNDS: u64 = 4;

/// The drivers on each runtime in this process. `None` while the watchdog thread isn't running.
static WATCHED: Mutex<Option<HashMap<tokio::runtime::Id, Runtime>>> = Mutex::new(None);

struct Runtime {
    handle: Handle,
    drivers: Vec<WatchedDriver>,
    /// Tracks whether the watchdog's most recent task is still waiting to run. The task holds a clone of this
    /// `Arc` until it runs. The watchdog spawns no other task in the meantime, so tasks don't pile up on a
    /// stalled runtime.
    unfinished: Arc<()>,
    /// The number of rounds for which the watchdog's most recently spawned task has been waiting to run.
    missed_rounds: u64,
}

struct WatchedDriver {
    /// Only tasks on the runtime may upgrade this reference. Otherwise, the watchdog thread could end up
    /// dropping the driver, which can close its session only from within a runtime.
    driver: Weak<Driver>,
    core: Weak<SharedCore>,
    relay: Arc<Relay>,
    /// The number of times that the driver had been polled at the watchdog's previous check. `None` unless
    /// the driver was waiting to run at that time.
    ready_at: Option<u64>,
}

/// A driver's future, wrapped so that a new task can take over polling it.
struct Driver {
    future: Mutex<Option<Task>>,
    /// The number of the task that currently owns the future. Each takeover increments it.
    owner: AtomicU64,
    relay: Arc<Relay>,
}

/// The waker that the driver's future sees. It forwards wakeups to the task that currently owns the driver,
/// and records them so that the watchdog can detect starvation.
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

/// Spawns a session's driver and registers it with the watchdog. A single-threaded runtime doesn't get a
/// watchdog, because it has no idle thread that could take over.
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

/// Becomes the driver's owner, and polls the driver until it finishes or another task takes it over.
async fn take_over(driver: Arc<Driver>) {
    let number = driver.owner.fetch_add(1, Ordering::AcqRel) + 1;
    let waker = Waker::from(driver.relay.clone());
    let mut is_first = true;
    poll_fn(|cx| {
        let mut future = driver.future.lock();
        let Some(running) = future.as_mut() else { return Poll::Ready(()) };
        if driver.owner.load(Ordering::Acquire) != number {
            // Another task took over the driver.
            return Poll::Ready(());
        }
        let last = std::mem::replace(&mut *driver.relay.owner.lock(), cx.waker().clone());
        if std::mem::take(&mut is_first) {
            // Wake the previous owner so that it exits and releases its reference to the driver.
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

/// The body of the watchdog thread, which runs rounds until there are no drivers left.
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
    /// Checks this runtime once for stalls and starved drivers. Returns whether the runtime still has any
    /// drivers.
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
    /// Returns the driver if it is starved, meaning that it was already waiting to run at the previous check
    /// and hasn't been polled since.
    fn starved(&mut self) -> Option<Weak<Driver>> {
        let relay = &self.relay;
        let ready_at = relay.is_woken.load(Ordering::Acquire).then(|| relay.polls.load(Ordering::Relaxed));
        let last = std::mem::replace(&mut self.ready_at, ready_at);
        let is_starved = ready_at.is_some() && ready_at == last;
        is_starved.then(|| self.driver.clone())
    }
}

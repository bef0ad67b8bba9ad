//! Runs the event loop on two dedicated threads, so that a slow state machine call can't stall consensus
//! (W1).
//!
//! The *main* thread runs both the loop's iterations and the calls, so an ordinary call needs no
//! thread switch. It unlocks the driver for the duration of each call. The *standby* thread polls
//! periodically. If it sees the same call twice in a row, it locks the driver and runs the loop until that
//! call returns. Both threads use the same dedicated tokio runtime.

use std::convert::Infallible;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use atomix_engine::StateMachineCall;
use atomix_host::Host;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{Notify, oneshot};
use tracing::{Dispatch, dispatcher};

use super::sockets::Sockets;
use super::{announce_end, fairness};
use crate::driver::Driver;
use crate::worker::{no_thread, panic_message};
use crate::{ServerError, ServerOptions};

/// How often the standby thread checks whether the main thread is stuck in a slow state machine call. A
/// quarter of the heartbeat interval is used instead if that is shorter.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// After a state machine call returns, the main thread asks the standby thread to release the driver. It
/// repeats the request at this interval.
const RETRY_INTERVAL: Duration = Duration::from_millis(1);
/// The number of consecutive polls without a call after which the standby thread goes to sleep. It doesn't
/// sleep sooner because waking it costs the main thread a system call.
const IDLE_POLLS: u32 = 100;

/// A handle to the two threads while they wait for their driver. Dropping it makes them exit.
pub(crate) struct Threads {
    pub(super) runtime: Handle,
    pub(super) sockets: Arc<Sockets>,
    start: oneshot::Sender<(Driver, Duration)>,
}

/// The state that the main thread and the standby thread share.
#[derive(Default)]
struct Shared {
    /// The driver and its runtime, or `None` before the loop starts and after it stops. The main thread holds
    /// this lock at all times, except during a call.
    running: Mutex<Option<Running>>,
    /// The number of calls started so far, which lets the standby thread tell whether it is still seeing the
    /// same call.
    calls: AtomicU64,
    /// Whether the standby thread has stopped polling, and must be woken for the next call.
    is_asleep: AtomicBool,
    /// Tells the standby thread that the main thread wants the driver back.
    returned: Notify,
}

struct Running {
    driver: Driver,
    runtime: Runtime,
    sockets: Arc<Sockets>,
}

type Guard<'a> = MutexGuard<'a, Option<Running>>;

impl Threads {
    /// Starts both threads. Returns `None` if the host doesn't support threads.
    pub(super) fn start(options: &ServerOptions) -> Result<Option<Self>, ServerError> {
        let host = &*options.host;
        let shared = Arc::new(Shared::default());
        // Each message on this channel wakes the standby thread, and contains its polling interval. A
        // crossbeam channel would spin before each sleep.
        let (wake, woken) = sync_channel(1);
        let standby = shared.clone();
        match spawn(host, "atomix-standby", move || standby.stand_by(&woken)) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => return Ok(None),
            started => started.map_err(no_thread)?,
        }
        let sockets = Sockets::new(options)?;
        let of_main = sockets.clone();
        let runtime = Builder::new_current_thread().enable_all().thread_name("atomix-blocking").build();
        let runtime =
            runtime.map_err(|error| ServerError::System(format!("can't start a runtime: {error}")))?;
        let handle = runtime.handle().clone();
        let (start, started) = oneshot::channel();
        // Send the runtime to the thread only after the thread has started. If the closure owned the runtime
        // and spawning failed, the runtime would be dropped inside this async task, which causes a panic.
        let (give, given) = sync_channel::<Runtime>(1);
        let main = move || {
            let Ok(runtime) = given.recv() else { return };
            match runtime.block_on(started) {
                Ok((driver, look)) => {
                    shared.serve(Running { driver, runtime, sockets: of_main }, &wake, look)
                }
                Err(_) => runtime.shutdown_background(),
            }
        };
        if let Err(error) = spawn(host, "atomix-server", main) {
            runtime.shutdown_background();
            return Err(no_thread(error));
        }
        _ = give.send(runtime);
        Ok(Some(Threads { runtime: handle, sockets, start }))
    }

    pub(super) fn run(self, driver: Driver, heartbeat: Duration) {
        _ = self.start.send((driver, POLL_INTERVAL.min(heartbeat / 4)));
    }
}

/// Returns the caller's `tracing` subscriber, for use on a new thread.
///
/// Returns `None` if there is none, so that the thread uses the global subscriber if the application installs
/// one later.
pub(super) fn subscriber() -> Option<Dispatch> {
    dispatcher::get_default(|current| {
        Some(current).filter(|current| !current.is::<tracing::subscriber::NoSubscriber>()).cloned()
    })
}

/// Starts a thread that logs to the caller's `tracing` subscriber.
fn spawn(host: &dyn Host, name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let subscriber = subscriber();
    let work = move || {
        let _default = subscriber.as_ref().map(dispatcher::set_default);
        work();
    };
    host.spawn_thread(name, Box::new(work))
}

impl Shared {
    /// The body of the main thread. Runs the event loop until it stops or panics, and then shuts the server
    /// down.
    fn serve(&self, running: Running, wake: &SyncSender<Duration>, look: Duration) {
        let runtime = running.runtime.handle().clone();
        let _context = runtime.enter();
        let mut guard = self.running.lock();
        *guard = Some(running);
        let iterations = catch_unwind(AssertUnwindSafe(|| self.iterations(guard, wake, look)));
        let Err(reason) =
            iterations.unwrap_or_else(|panic| Err(ServerError::Panicked(panic_message(&*panic))));
        end(self.reclaim(), &reason);
    }

    fn iterations<'a>(
        &'a self,
        mut guard: Guard<'a>,
        wake: &SyncSender<Duration>,
        look: Duration,
    ) -> Result<Infallible, ServerError> {
        loop {
            let Running { driver, runtime, .. } = running(&mut guard)?;
            let mut next = Some(runtime.block_on(first_call(driver))?);
            while let Some(call) = next {
                drop(guard);
                self.calls.fetch_add(1, SeqCst);
                if self.is_asleep.load(SeqCst) && self.is_asleep.swap(false, SeqCst) {
                    _ = wake.try_send(look);
                }
                let returned = call.run();
                guard = self.reclaim();
                let driver = &mut running(&mut guard)?.driver;
                driver.finish_call(returned);
                next = driver.next_call();
            }
            running(&mut guard)?.driver.end_iteration()?;
        }
    }

    /// Locks the driver for the main thread, asking the standby thread to release it if necessary.
    fn reclaim(&self) -> Guard<'_> {
        let mut guard = self.running.try_lock();
        loop {
            if let Some(guard) = guard {
                return guard;
            }
            // Notify on every attempt. If this thread isn't scheduled for a while, the standby thread may
            // release the driver and then take it again.
            self.returned.notify_one();
            guard = self.running.try_lock_for(RETRY_INTERVAL);
        }
    }

    /// The body of the standby thread. Returns when the main thread exits or the event loop stops.
    fn stand_by(&self, woken: &Receiver<Duration>) {
        let mut seen = 0;
        loop {
            self.is_asleep.store(true, SeqCst);
            // The main thread only sends a wake-up message if `is_asleep` is set. Before going to sleep,
            // check whether a call started before we set that flag.
            let look = if self.calls.load(SeqCst) == seen { woken.recv().ok() } else { Some(POLL_INTERVAL) };
            let Some(look) = look else { return };
            let mut idle = 0;
            while idle < IDLE_POLLS {
                let calls = self.calls.load(SeqCst);
                if std::mem::replace(&mut seen, calls) != calls {
                    idle = 0;
                } else if let Some(guard) = self.running.try_lock() {
                    if !self.take_over(guard) {
                        return;
                    }
                    idle = 0;
                } else {
                    idle += 1;
                }
                if woken.recv_timeout(look) == Err(RecvTimeoutError::Disconnected) {
                    return;
                }
            }
        }
    }

    /// Runs the event loop until the current call returns. Returns `false` if the loop stopped instead.
    fn take_over(&self, mut guard: Guard<'_>) -> bool {
        let Some(Running { driver, runtime, .. }) = &mut *guard else { return false };
        // If no state machine call is running, we only got the lock because the main thread has left its loop
        // and is about to close the driver.
        if !driver.engine.is_lent() {
            return true;
        }
        let iterations = async {
            tokio::select! {
                biased;
                () = self.returned.notified() => None,
                reason = driver.run_during_call() => Some(reason),
            }
        };
        let ended = catch_unwind(AssertUnwindSafe(|| runtime.block_on(iterations)));
        let ended = ended.unwrap_or_else(|panic| Some(ServerError::Panicked(panic_message(&*panic))));
        let Some(reason) = ended else { return true };
        // Shut down from this thread, because the call on the main thread may never return.
        end(guard, &reason);
        false
    }
}

/// Runs iterations until one of them has a call. That call must run outside the runtime, which the standby
/// thread may need in the meantime.
async fn first_call(driver: &mut Driver) -> Result<StateMachineCall, ServerError> {
    loop {
        fairness::with_pause(driver.wait()).await?;
        driver.begin_iteration()?;
        if let Some(call) = driver.next_call() {
            return Ok(call);
        }
        driver.end_iteration()?;
    }
}

/// Returns the driver and its runtime, or an error if the standby thread has already shut the server down.
fn running<'a>(guard: &'a mut Guard<'_>) -> Result<&'a mut Running, ServerError> {
    // This runs twice per call, and `ok_or` would build and drop an error every time.
    let Some(running) = guard.as_mut() else { return Err(ServerError::ShutDown) };
    Ok(running)
}

/// Closes the driver and its runtime, unless the other thread already did.
fn end(mut guard: Guard<'_>, reason: &ServerError) {
    let Some(Running { driver, runtime, sockets }) = guard.take() else { return };
    drop(guard);
    let report = driver.report.clone();
    // After a panic, the engine may be too inconsistent even to produce a status, so skip the orderly close.
    if matches!(reason, ServerError::Panicked(_)) {
        drop(driver);
    } else {
        runtime.block_on(driver.close(reason));
    }
    // Stopping the runtimes drops the listener and releases its address. Don't wait for blocking tasks such
    // as DNS lookups.
    runtime.shutdown_background();
    sockets.stop();
    announce_end(&report, reason);
}

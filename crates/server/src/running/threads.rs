//! The loop on two threads of its own, with its own runtime (W1).
//!
//! The *main* thread runs the turns, and the calls of resources between them. So an ordinary request passes no
//! other thread. The main thread unlocks the driver for each call. If the *standby* thread finds the same call
//! at two looks, it locks the driver, and runs the turns until the call has returned.

use std::convert::Infallible;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use atomix_host::Host;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{Notify, oneshot};
use tracing::{Dispatch, dispatcher};

use super::sockets::Sockets;
use super::{announce_end, fairness};
use crate::driver::Driver;
use crate::worker::{no_thread, panic_message};
use crate::{ServerError, ServerOptions};

/// Maximum interval between two looks of the standby thread. With short heartbeats it is a quarter of one.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Interval at which the main thread asks for the driver, after its call has returned.
const RETRY_INTERVAL: Duration = Duration::from_millis(1);
/// Looks without a new call after which the standby thread sleeps. Waking it costs a system call.
const IDLE_POLLS: u32 = 100;

/// The threads, before they have a driver. They end if this is dropped.
pub(crate) struct Threads {
    pub(super) runtime: Handle,
    pub(super) sockets: Arc<Sockets>,
    start: oneshot::Sender<(Driver, Duration)>,
}

/// What the two threads share.
#[derive(Default)]
struct Shared {
    /// Locked by the main thread at all times except during a call. `None` before the start and after the end.
    running: Mutex<Option<Running>>,
    /// Number of calls that have begun.
    calls: AtomicU64,
    /// Whether the standby thread waits without a timeout.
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
    /// Returns `None` if the host has no threads.
    pub(super) fn start(options: &ServerOptions) -> Result<Option<Self>, ServerError> {
        let host = &*options.host;
        let shared = Arc::new(Shared::default());
        // Each message wakes the standby thread, and tells it how often to look.
        let (wake, woken) = bounded(1);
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
        // A runtime must not be dropped in a task. So the thread gets it only after it has started.
        let (give, given) = bounded::<Runtime>(1);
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

/// Returns the subscriber of the caller. Without one, a thread follows the global subscriber, which the program
/// may install later.
pub(super) fn subscriber() -> Option<Dispatch> {
    dispatcher::get_default(|current| {
        Some(current).filter(|current| !current.is::<tracing::subscriber::NoSubscriber>()).cloned()
    })
}

/// Starts a thread that logs to the subscriber of the caller.
fn spawn(host: &dyn Host, name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let subscriber = subscriber();
    let work = move || {
        let _default = subscriber.as_ref().map(dispatcher::set_default);
        work();
    };
    host.spawn_thread(name, Box::new(work))
}

impl Shared {
    /// The main thread.
    fn serve(&self, running: Running, wake: &Sender<Duration>, look: Duration) {
        let runtime = running.runtime.handle().clone();
        let _context = runtime.enter();
        let mut guard = self.running.lock();
        *guard = Some(running);
        let turns = catch_unwind(AssertUnwindSafe(|| self.turns(guard, wake, look)));
        let Err(reason) = turns.unwrap_or_else(|panic| Err(ServerError::Panicked(panic_message(&*panic))));
        end(self.reclaim(), &reason);
    }

    fn turns<'a>(
        &'a self,
        mut guard: Guard<'a>,
        wake: &Sender<Duration>,
        look: Duration,
    ) -> Result<Infallible, ServerError> {
        loop {
            running(&mut guard)?.driver.begin_turn()?;
            while let Some(call) = running(&mut guard)?.driver.next_call() {
                drop(guard);
                self.calls.fetch_add(1, SeqCst);
                if self.is_asleep.load(SeqCst) && self.is_asleep.swap(false, SeqCst) {
                    _ = wake.try_send(look);
                }
                let returned = call.run();
                guard = self.reclaim();
                running(&mut guard)?.driver.finish_call(returned);
            }
            let Running { driver, runtime, .. } = running(&mut guard)?;
            driver.end_turn()?;
            fairness::block_on(runtime, driver.wait())?;
        }
    }

    /// Locks the driver for the main thread.
    fn reclaim(&self) -> Guard<'_> {
        let mut guard = self.running.try_lock();
        loop {
            if let Some(guard) = guard {
                return guard;
            }
            // If this thread gets no processor for a while, the standby thread takes over once more.
            self.returned.notify_one();
            guard = self.running.try_lock_for(RETRY_INTERVAL);
        }
    }

    /// The standby thread. It ends with the main thread, or with the loop.
    fn stand_by(&self, woken: &Receiver<Duration>) {
        let mut seen = 0;
        loop {
            self.is_asleep.store(true, SeqCst);
            // A call that has begun before the flag was set has sent no message.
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

    /// Runs the turns until the call returns. Returns `false` if the loop has ended instead.
    fn take_over(&self, mut guard: Guard<'_>) -> bool {
        let Some(Running { driver, runtime, .. }) = &mut *guard else { return false };
        // The main thread has left its turns, and is about to close the driver.
        if !driver.engine.is_lent() {
            return true;
        }
        let turns = async {
            tokio::select! {
                biased;
                () = self.returned.notified() => None,
                reason = driver.run_during_call() => Some(reason),
            }
        };
        let ended = catch_unwind(AssertUnwindSafe(|| runtime.block_on(turns)));
        let ended = ended.unwrap_or_else(|panic| Some(ServerError::Panicked(panic_message(&*panic))));
        let Some(reason) = ended else { return true };
        // The call may never return, so the shutdown does not wait for it.
        end(guard, &reason);
        false
    }
}

/// Fails if the standby thread has ended the loop.
fn running<'a>(guard: &'a mut Guard<'_>) -> Result<&'a mut Running, ServerError> {
    guard.as_mut().ok_or(ServerError::ShutDown)
}

/// Closes the driver and the runtime, unless the other thread has.
fn end(mut guard: Guard<'_>, reason: &ServerError) {
    let Some(Running { driver, runtime, sockets }) = guard.take() else { return };
    drop(guard);
    let report = driver.report.clone();
    // After a panic the engine may not even have a status.
    if matches!(reason, ServerError::Panicked(_)) {
        drop(driver);
    } else {
        runtime.block_on(driver.close(reason));
    }
    // That frees the address at which the server has listened. A name lookup is not worth waiting for.
    runtime.shutdown_background();
    sockets.stop();
    announce_end(&report, reason);
}

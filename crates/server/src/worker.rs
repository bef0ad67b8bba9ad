//! Worker threads, which run blocking jobs for the event loop. The `Host` starts the threads, so a simulator
//! can run the same jobs without real ones.
//!
//! Jobs arrive through a crossbeam channel. Results return through a tokio channel, because the event loop
//! has to await them.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use atomix_engine::Input;
use atomix_host::{Blocking, Host, Step};
use atomix_protocol::LocalTime;
use atomix_storage::StorageError;
use crossbeam_channel::{Receiver, Sender, TryRecvError, unbounded};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;

use crate::ServerError;

/// A message to the event loop: either an input for the engine, or the error that stopped a worker thread.
///
/// The channel for these messages can be unbounded, because the engine requests only one write at a time and
/// limits the snapshot data in flight to each follower.
pub(crate) type Done = Result<Input, ServerError>;

/// The result of one call to a worker's function. `Ok(Some(time))` asks for another call at that time even if
/// no job arrives, and an error stops the worker.
pub(crate) type Due = Result<Option<LocalTime>, StorageError>;

/// A handle to a thread that runs jobs in order.
///
/// Dropping the handle makes the thread exit after its queued jobs. Use [`Worker::join`] to wait for that.
pub(crate) struct Worker<J> {
    jobs: Sender<J>,
    /// Must be declared after `jobs`, so that the channel is already closed when dropping this field wakes
    /// the thread.
    thread: WakesOnDrop,
    ended: oneshot::Receiver<()>,
}

struct WakesOnDrop(Waker);

impl Drop for WakesOnDrop {
    fn drop(&mut self) {
        self.0.wake_by_ref();
    }
}

impl<J: Send + 'static> Worker<J> {
    /// Starts a thread that calls `work` for each job.
    ///
    /// An idle thread also calls `work` with `None`, once at startup and whenever the time that `work` last
    /// returned arrives. If `work` fails or panics, the thread reports the error through `done` and exits.
    pub(crate) fn spawn(
        host: &Arc<dyn Host>,
        name: &str,
        done: UnboundedSender<Done>,
        work: impl FnMut(Option<J>, &UnboundedSender<Done>) -> Due + Send + 'static,
    ) -> Result<Self, ServerError> {
        let (jobs, receiver) = unbounded();
        let (_ending, ended) = oneshot::channel();
        let due = Some(LocalTime::ZERO);
        let thread =
            host.spawn(name, Box::new(Steps { host: host.clone(), work, receiver, done, due, _ending }));
        Ok(Worker { jobs, thread: WakesOnDrop(thread.map_err(no_thread)?), ended })
    }

    /// Queues a job. If the thread has already exited, the job is silently dropped, because the thread
    /// reported its error when it exited.
    pub(crate) fn submit(&self, job: J) {
        let _ = self.jobs.send(job);
        self.thread.0.wake_by_ref();
    }

    /// Waits until the thread has finished its queued jobs and exited.
    pub(crate) async fn join(self) {
        drop((self.jobs, self.thread));
        let _ = self.ended.await;
    }
}

/// The thread's side of a [`Worker`].
struct Steps<J, F> {
    host: Arc<dyn Host>,
    work: F,
    receiver: Receiver<J>,
    done: UnboundedSender<Done>,
    due: Option<LocalTime>,
    /// Dropping this sender completes `Worker::join`. It must be declared after `work`, so that the files
    /// that `work` owns are closed first.
    _ending: oneshot::Sender<()>,
}

impl<J: Send, F: FnMut(Option<J>, &UnboundedSender<Done>) -> Due + Send> Blocking for Steps<J, F> {
    fn step(&mut self) -> Step {
        let job = match self.receiver.try_recv() {
            Ok(job) => Some(job),
            Err(TryRecvError::Disconnected) => return Step::End,
            Err(TryRecvError::Empty) => match self.due.map(|due| due.since(self.host.now())) {
                Some(Duration::ZERO) => None,
                left => return Step::Wait(left),
            },
        };
        let error = match catch_unwind(AssertUnwindSafe(|| (self.work)(job, &self.done))) {
            Ok(Ok(due)) => {
                self.due = due;
                return Step::Again;
            }
            Ok(Err(error)) => ServerError::Storage(error),
            Err(panic) => ServerError::Panicked(panic_message(&*panic)),
        };
        let _ = self.done.send(Err(error));
        Step::End
    }
}

/// Runs one job on a new thread, and returns its result.
pub(crate) async fn run_once<T: Send + 'static>(
    host: &Arc<dyn Host>,
    name: &str,
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ServerError> {
    struct Once<F>(Option<F>);

    impl<F: FnOnce() + Send> Blocking for Once<F> {
        fn step(&mut self) -> Step {
            if let Some(job) = self.0.take() {
                job();
            }
            Step::End
        }
    }

    let (result, finished) = oneshot::channel();
    let job = move || _ = result.send(catch_unwind(AssertUnwindSafe(job)));
    host.spawn(name, Box::new(Once(Some(job)))).map_err(no_thread)?;
    match finished.await {
        Ok(result) => result.map_err(|panic| ServerError::Panicked(panic_message(&*panic))),
        Err(_) => Err(ServerError::ShutDown),
    }
}

pub(crate) fn no_thread(error: std::io::Error) -> ServerError {
    ServerError::System(format!("can't start a thread: {error}"))
}

/// Returns the message of a panic.
pub(crate) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "panic without a message".into())
}

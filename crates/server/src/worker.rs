//! A queue of jobs that the host runs on a thread.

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

/// Message from a disk thread to the event loop: the engine's next input, or the error that ended the thread.
/// The channel needs no limit, because the engine requests only one write at a time, and one chunk per
/// follower.
pub(crate) type Done = Result<Input, ServerError>;

/// The time at which a worker must be called even without a job, or the error that ends it.
pub(crate) type Due = Result<Option<LocalTime>, StorageError>;

/// A thread that handles jobs until their sender is dropped. Only [`Worker::join`] waits for its end.
pub(crate) struct Worker<J> {
    jobs: Sender<J>,
    /// Dropped after `jobs`, so that the thread notices that there are no more.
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
    /// Calls `work` on a new thread: with each job, and without one at the start and whenever it is due. A
    /// panic is reported like an error.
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

    /// Queues a job. If the thread has ended, the job is dropped; the thread has already reported why it
    /// ended.
    pub(crate) fn submit(&self, job: J) {
        let _ = self.jobs.send(job);
        self.thread.0.wake_by_ref();
    }

    /// Waits until the thread has finished all its jobs.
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
    /// Dropped after `work`, which owns the files.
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

/// Runs one job on a thread of its own, and returns its result.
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

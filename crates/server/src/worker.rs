//! A thread that works on the disk for the event loop.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::JoinHandle;

use atomix_engine::Input;
use crossbeam_channel::{Receiver, Sender, unbounded};
use tokio::sync::mpsc::UnboundedSender;

use crate::ServerError;

/// Message from a disk thread to the event loop: the engine's next input, or the error that ended the thread. The
/// channel needs no limit, because the engine requests only one write at a time, and one chunk per follower.
pub(crate) type Done = Result<Input, ServerError>;

/// A thread that handles jobs until their sender is dropped. Only [`Worker::join`] waits for its end.
pub(crate) struct Worker<J> {
    jobs: Sender<J>,
    thread: JoinHandle<()>,
}

impl<J: Send + 'static> Worker<J> {
    /// Runs `work` on a new thread. A panic is reported like an error.
    pub(crate) fn spawn(
        name: &str,
        done: UnboundedSender<Done>,
        work: impl FnOnce(&Receiver<J>, &UnboundedSender<Done>) + Send + 'static,
    ) -> Result<Self, ServerError> {
        let (jobs, receiver) = unbounded();
        let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| work(&receiver, &done))) {
                let _ = done.send(Err(ServerError::Panicked(panic_message(&*panic))));
            }
        });
        let thread = thread.map_err(|error| ServerError::System(format!("can't start a thread: {error}")))?;
        Ok(Worker { jobs, thread })
    }

    /// Queues a job. If the thread has ended, the job is dropped; the thread has already reported why it ended.
    pub(crate) fn give(&self, job: J) {
        let _ = self.jobs.send(job);
    }

    /// Waits until the thread has finished all its jobs. Blocks.
    pub(crate) fn join(self) {
        drop(self.jobs);
        let _ = self.thread.join();
    }
}

/// Returns the message of a panic.
pub(crate) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "panic without a message".into())
}

//! Runs handshake cryptography and file access on blocking threads, so that the runtime's threads remain free
//! to handle heartbeats.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use atomix_transport::AcceptBacklog;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use crate::failure::{Cause, Failure};

const THREADS: usize = 2;

/// A job queue that up to `THREADS` blocking threads work through.
///
/// Limiting `spawn_blocking` with a semaphore would be slower, because each job would have to wait for the
/// busy runtime to poll its task before it could start.
#[derive(Clone, Default)]
pub(crate) struct Workers {
    queue: Arc<Mutex<Queue>>,
    /// The server's accept backlog, in which each unfinished job counts as a waiting connection. The
    /// listener's first `accept` call sets this field. It remains unset for workers that only handle outgoing
    /// connections.
    pub(crate) backlog: Arc<OnceLock<AcceptBacklog>>,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Box<dyn FnOnce() + Send>>,
    /// Each worker thread holds a clone of this `Arc`, so its reference count tracks the number of threads.
    /// The count remains correct even if a job panics or the runtime shuts down before a thread starts.
    threads: Arc<()>,
}

impl Workers {
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let _entry = self.backlog.get().map(AcceptBacklog::enter);
        let (done, result) = oneshot::channel();
        self.push(Box::new(move || {
            if !done.is_closed() {
                let _ = done.send(work());
            }
        }));
        result.await.map_err(|_| Cause::CLOSED.with("a worker thread failed"))?
    }

    fn push(&self, job: Box<dyn FnOnce() + Send>) {
        let mut queue = self.queue.lock();
        queue.jobs.push_back(job);
        if Arc::strong_count(&queue.threads) <= THREADS {
            let shared = self.queue.clone();
            let thread = queue.threads.clone();
            drop(queue);
            spawn_blocking(move || {
                loop {
                    let mut queue = shared.lock();
                    // Drop `thread` while holding the lock, so that `push` never counts on a thread that is
                    // about to exit to run a new job.
                    let Some(job) = queue.jobs.pop_front() else { return drop(thread) };
                    drop(queue);
                    job();
                }
            });
        }
    }
}

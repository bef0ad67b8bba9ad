//! Runs signature work and file access outside the runtime's threads, which must stay free for heartbeats.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use atomix_transport::AcceptBacklog;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use crate::failure::{Cause, Failure};

const THREADS: usize = 2;

/// A queue of jobs, and the threads that empty it. With a semaphore, each job would wait for a turn of the
/// busy runtime.
#[derive(Clone, Default)]
pub(crate) struct Workers {
    queue: Arc<Mutex<Queue>>,
    /// The backlog of the server for whose listener these threads work. The first `accept` sets it.
    pub(crate) backlog: Arc<OnceLock<AcceptBacklog>>,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Box<dyn FnOnce() + Send>>,
    /// Each thread holds a clone. The count stays right if a job panics, or if a runtime ends before the
    /// thread starts.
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
                    // The thread leaves the count under the lock, so that a new job never relies on it.
                    let Some(job) = queue.jobs.pop_front() else { return drop(thread) };
                    drop(queue);
                    job();
                }
            });
        }
    }
}

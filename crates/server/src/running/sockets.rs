//! The threads for the connections that a server accepts.
//!
//! A system call on a socket costs several times as much as the engine's work for a small frame. With enough cores,
//! these threads therefore accept, read, decrypt and verify all frames, and write those of clients. With few cores,
//! each passage between threads would cost more than it saves, so they only help with writes to many clients.

use std::sync::Arc;
use std::time::Duration;

use atomix_transport::Links;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tracing::{Dispatch, dispatcher};

use super::threads::subscriber;
use crate::worker::no_thread;
use crate::{ServerError, ServerOptions};

/// Number of cores from which the sockets leave the loop by default.
const ENOUGH_CORES: usize = 4;
/// Maximum number of threads by default. The loop can't prepare frames for more.
const MAX_THREADS: usize = 8;
/// Maximum wait for the end of the threads.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Sockets {
    threads: usize,
    /// Set if the threads serve the accepted connections wholly.
    pub(super) serving: Option<Handle>,
    /// Otherwise they start with their first write.
    runtime: Mutex<Option<Runtime>>,
    subscriber: Option<Dispatch>,
}

impl Sockets {
    pub(super) fn new(options: &ServerOptions) -> Result<Arc<Self>, ServerError> {
        let cores = options.host.cores();
        let (threads, serves) = match options.socket_threads {
            Some(threads) => (threads, threads > 0),
            // The loop and the disk need cores too.
            None if cores >= ENOUGH_CORES => ((cores / 2).min(MAX_THREADS), true),
            None => (if cores > 1 { cores } else { 0 }, false),
        };
        let mut sockets =
            Sockets { threads, serving: None, runtime: Mutex::new(None), subscriber: subscriber() };
        if serves {
            sockets.serving = Some(sockets.start().map_err(no_thread)?);
        }
        Ok(Arc::new(sockets))
    }

    /// Lets `links` use the threads.
    pub(super) fn attach(self: &Arc<Self>, links: &mut Links) {
        if let Some(runtime) = &self.serving {
            links.serve_on(runtime.clone());
        } else if self.threads > 0 {
            let sockets = self.clone();
            links.delegate_writes(move |writes| match sockets.start() {
                Ok(runtime) => drop(runtime.spawn(async { writes.run() })),
                // The machine has no thread to spare.
                Err(_) => writes.run(),
            });
        }
    }

    /// Ends the threads, and so frees the address at which the server has listened.
    pub(super) fn stop(&self) {
        let runtime = self.runtime.lock().take();
        if let Some(runtime) = runtime {
            runtime.shutdown_timeout(STOP_TIMEOUT);
        }
    }

    fn start(&self) -> std::io::Result<Handle> {
        let mut slot = self.runtime.lock();
        if let Some(runtime) = &*slot {
            return Ok(runtime.handle().clone());
        }
        let subscriber = self.subscriber.clone();
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(self.threads).thread_name("atomix-sockets").enable_all();
        // The subscriber stays for as long as the thread runs.
        builder.on_thread_start(move || std::mem::forget(subscriber.as_ref().map(dispatcher::set_default)));
        // Tokio panics if it gets no thread.
        let built = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| builder.build()));
        let runtime = built.unwrap_or_else(|_| Err(std::io::ErrorKind::WouldBlock.into()))?;
        Ok(slot.insert(runtime).handle().clone())
    }
}

impl Drop for Sockets {
    /// A runtime must not wait for its threads in a task.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.get_mut().take() {
            runtime.shutdown_background();
        }
    }
}

//! The socket threads, which handle I/O for the connections that a server accepts.
//!
//! For a small frame, the system call costs several times as much as the engine's own work. With enough
//! cores, these threads therefore accept connections, read, decrypt and verify incoming frames, and write to
//! clients. With few cores, passing frames between threads costs more than it saves, so the threads only help
//! when the server writes to many clients at once.

use std::sync::Arc;
use std::time::Duration;

use atomix_transport::Links;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tracing::{Dispatch, dispatcher};

use super::threads::subscriber;
use crate::worker::no_thread;
use crate::{ServerError, ServerOptions};

/// By default, the socket threads handle accepted connections only if the machine has at least this many
/// cores.
const ENOUGH_CORES: usize = 4;
/// The maximum number of socket threads, unless the options set a number.
const MAX_THREADS: usize = 8;
/// How long a shutdown waits for the socket threads to exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Sockets {
    threads: usize,
    /// The socket threads' runtime if they handle all I/O for accepted connections, or `None` if they only
    /// help with writes.
    pub(super) serving: Option<Handle>,
    /// The threads' runtime, once it has started. If the threads only help with writes, it starts when the
    /// first write is delegated.
    runtime: Mutex<Option<Runtime>>,
    subscriber: Option<Dispatch>,
}

impl Sockets {
    pub(super) fn new(options: &ServerOptions) -> Result<Arc<Self>, ServerError> {
        let cores = options.host.cores();
        let (threads, serves) = match options.socket_threads {
            Some(threads) => (threads, threads > 0),
            // Leave half of the cores for the event loop and the disk threads.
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

    /// Configures `links` to hand its socket work to these threads.
    pub(super) fn attach(self: &Arc<Self>, links: &mut Links) {
        if let Some(runtime) = &self.serving {
            links.serve_on(runtime.clone());
        } else if self.threads > 0 {
            let sockets = self.clone();
            links.delegate_writes(move |writes| match sockets.start() {
                Ok(runtime) => drop(runtime.spawn(async { writes.run() })),
                // The threads couldn't be started, so write on the current thread.
                Err(_) => writes.run(),
            });
        }
    }

    /// Stops the threads. If they own the listener, this also releases the server's address.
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
        // Leak the guard so that the subscriber remains the default for the thread's whole life.
        builder.on_thread_start(move || std::mem::forget(subscriber.as_ref().map(dispatcher::set_default)));
        // Tokio panics instead of returning an error if it can't spawn a worker thread.
        let built = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| builder.build()));
        let runtime = built.unwrap_or_else(|_| Err(std::io::ErrorKind::WouldBlock.into()))?;
        Ok(slot.insert(runtime).handle().clone())
    }
}

impl Drop for Sockets {
    /// Shuts the runtime down without blocking, because this may run in an async task, where dropping a
    /// runtime would panic.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.get_mut().take() {
            runtime.shutdown_background();
        }
    }
}

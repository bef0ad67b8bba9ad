//! Where the event loop and the calls of resources run: on threads of the server, or on the program's runtime.

mod fairness;
mod shared_runtime;
mod sockets;
mod threads;

use std::future::Future;
use std::time::Duration;

use atomix_host::{Host, System};
use atomix_transport::{Links, Transport};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tracing::instrument::WithSubscriber;
use tracing::{error, info};

use self::threads::Threads;
use crate::driver::Driver;
use crate::report::Report;
use crate::worker::panic_message;
use crate::{ServerError, ServerOptions};

/// The place of a server that is starting.
pub(crate) enum RunLocation {
    Threads(Threads),
    SharedRuntime,
}

impl RunLocation {
    /// Starts the threads of a server, unless its transport, its host or a paused clock rules them out.
    pub(crate) fn choose(options: &ServerOptions, transport: &dyn Transport) -> Result<Self, ServerError> {
        if !transport.suits_any_runtime() || is_clock_paused() {
            return Ok(RunLocation::SharedRuntime);
        }
        Ok(Threads::start(options)?.map_or(RunLocation::SharedRuntime, RunLocation::Threads))
    }

    pub(crate) fn has_threads(&self) -> bool {
        matches!(self, RunLocation::Threads(_))
    }

    /// Returns the runtime of the loop. Sockets and timers belong to the runtime on which they are created.
    pub(crate) fn runtime(&self) -> Handle {
        match self {
            RunLocation::Threads(threads) => threads.runtime.clone(),
            RunLocation::SharedRuntime => Handle::current(),
        }
    }

    /// Lets further threads work on the sockets, if the server has threads of its own.
    pub(crate) fn share_sockets(&self, links: &mut Links) {
        if let RunLocation::Threads(threads) = self {
            threads.sockets.attach(links);
        }
    }

    /// Runs a future on the runtime to which accepted connections belong.
    pub(crate) async fn open_listener<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, ServerError>> + Send + 'static,
    ) -> Result<T, ServerError> {
        let RunLocation::Threads(threads) = self else { return work.await };
        let runtime = threads.sockets.serving.as_ref().unwrap_or(&threads.runtime);
        let done = runtime.spawn(work.with_current_subscriber()).await;
        done.unwrap_or_else(|error| Err(reason_of(error)))
    }

    /// Starts the loop.
    pub(crate) fn run(self, driver: Driver, heartbeat: Duration) {
        match self {
            RunLocation::Threads(threads) => threads.run(driver, heartbeat),
            RunLocation::SharedRuntime => shared_runtime::run(driver),
        }
    }
}

/// Returns whether the clock of the current runtime is paused. Tokio does not tell, so this compares it with the
/// system's clock.
#[doc(hidden)]
#[must_use]
pub fn is_clock_paused() -> bool {
    let before = Instant::now();
    let end = System.now() + Duration::from_micros(10);
    while System.now() < end {
        std::hint::spin_loop();
    }
    Instant::now() == before
}

fn reason_of(error: tokio::task::JoinError) -> ServerError {
    error
        .try_into_panic()
        .map_or(ServerError::ShutDown, |panic| ServerError::Panicked(panic_message(&*panic)))
}

/// Publishes why the loop has ended, also after a panic.
fn announce_end(report: &Report, reason: &ServerError) {
    let address = report.address();
    report.end(reason);
    match reason {
        ServerError::ShutDown => info!(address = %address, "shut down"),
        reason => {
            error!(address = %address, %reason, "the server has stopped: fix the cause, then restart it")
        }
    }
}

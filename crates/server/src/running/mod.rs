//! Runs the event loop and the state machine's calls, either on dedicated threads or on the application's
//! runtime.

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

/// Where a starting server will run its event loop.
pub(crate) enum RunLocation {
    Threads(Threads),
    SharedRuntime,
}

impl RunLocation {
    /// Starts dedicated threads for the server if possible.
    ///
    /// Falls back to the caller's runtime if the transport can't move to another runtime, tokio's clock is
    /// paused, or the host doesn't support threads.
    pub(crate) fn choose(options: &ServerOptions, transport: &dyn Transport) -> Result<Self, ServerError> {
        if !transport.suits_any_runtime() || is_clock_paused() {
            return Ok(RunLocation::SharedRuntime);
        }
        Ok(Threads::start(options)?.map_or(RunLocation::SharedRuntime, RunLocation::Threads))
    }

    pub(crate) fn has_threads(&self) -> bool {
        matches!(self, RunLocation::Threads(_))
    }

    /// Returns the event loop's runtime. The loop's sockets and timers must be created on it, because they
    /// belong to the runtime that creates them.
    pub(crate) fn runtime(&self) -> Handle {
        match self {
            RunLocation::Threads(threads) => threads.runtime.clone(),
            RunLocation::SharedRuntime => Handle::current(),
        }
    }

    /// Lets `links` offload socket work to the socket threads, if the server runs on dedicated threads.
    pub(crate) fn share_sockets(&self, links: &mut Links) {
        if let RunLocation::Threads(threads) = self {
            threads.sockets.attach(links);
        }
    }

    /// Runs `work`, which opens the listener, on the runtime that will serve the accepted connections.
    pub(crate) async fn open_listener<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, ServerError>> + Send + 'static,
    ) -> Result<T, ServerError> {
        let RunLocation::Threads(threads) = self else { return work.await };
        let runtime = threads.sockets.serving.as_ref().unwrap_or(&threads.runtime);
        let done = runtime.spawn(work.with_current_subscriber()).await;
        done.unwrap_or_else(|error| Err(reason_of(error)))
    }

    /// Starts the event loop in the background.
    pub(crate) fn run(self, driver: Driver, heartbeat: Duration) {
        match self {
            RunLocation::Threads(threads) => threads.run(driver, heartbeat),
            RunLocation::SharedRuntime => shared_runtime::run(driver),
        }
    }
}

/// Returns whether the current runtime's clock is paused.
///
/// Tokio has no API for this, so the function checks whether tokio's clock advances while the system clock
/// does.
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

/// Publishes and logs the reason why the event loop stopped. This doesn't need the driver, so it works even
/// after a panic.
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

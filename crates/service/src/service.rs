//! A running service, and its stop.

use std::future::pending;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use atomix::{Error, Replica};
use axum::Router;
use axum::http::Method;
use axum::routing::any;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::admin::Admin;
use crate::health::{Health, PROBES};
use crate::http::{Certificates, Http};
use crate::{ServiceBuilder, ServiceError, Settings};

/// The name in the log, by which operators of `atomix serve` filter.
pub(crate) const LOG_TARGET: &str = "atomix_cli::serve";

/// Maximum time of a clean end, beyond the wait for the successor of a vote.
const SHUTDOWN: Duration = Duration::from_secs(5);

/// A [`Replica`] with probes, metrics and a graceful stop. The [crate's page](crate) has an example.
#[derive(Debug)]
#[must_use = "dropping it stops its server"]
pub struct Service {
    pub(crate) replica: Replica,
    pub(crate) health: Arc<Health>,
    pub(crate) http: Option<Http>,
    pub(crate) certificates: Option<Certificates>,
    pub(crate) _admin: Option<Admin>,
    /// The task that tells the clients of a signal, from the first call of [`Service::stopping`] on.
    pub(crate) signal_task: OnceLock<JoinSet<()>>,
}

impl Service {
    /// Returns a builder for a service with these settings.
    pub fn builder(settings: Settings) -> ServiceBuilder {
        ServiceBuilder::new(settings)
    }

    /// Returns the replica. [`Replica::atomix`] is the program's client.
    #[must_use = "it only returns the replica"]
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Returns `/live`, `/ready` and `/metrics`, to merge into the program's router. They ask for no
    /// authentication. The setting `admin` serves the same at an address of its own.
    ///
    /// `/ready` answers with 503 and the reason while the replica is not [ready](atomix::Status::is_ready), and
    /// once the service stops. `/metrics` answers with 404 if the program has its own recorder.
    pub fn routes<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        PROBES.into_iter().chain(["/metrics"]).fold(Router::new(), |router, path| {
            let health = self.health.clone();
            router.route(path, any(async move |method: Method| health.answer(&method, path)))
        })
    }

    /// Returns a future that resolves at SIGTERM or SIGINT, or when the server has stopped by itself. The program
    /// should then finish its requests, and call [`Service::shutdown`]. [`Service::shutdown_after`] does both.
    ///
    /// From this call on, these signals no longer end the process. After a failure of the disk, the future keeps
    /// waiting: the instance is not ready, and operators can still read the cause in its status.
    ///
    /// # Panics
    /// Outside of a tokio runtime with I/O.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        // `main` may still wait for late peers, and would then never poll the future.
        self.signal_task.get_or_init(|| {
            let signal = stop_signal();
            let notify = self.replica.stop_notifier();
            JoinSet::from_iter([async move {
                signal.await;
                notify();
            }])
        });
        let signal = stop_signal();
        let mut statuses = self.replica.statuses();
        let health = self.health.clone();
        async move {
            tokio::select! {
                () = signal => {}
                () = health.stop_noted() => {}
                _ = statuses.wait_for(|status| status.role == "stopped") => {}
            }
            health.note_stop();
        }
    }

    /// Answers the requests in flight at the address `http`, and then [shuts the replica down](Replica::shutdown),
    /// which hands over its vote and its leadership. That usually takes milliseconds, and at most five seconds more
    /// than the setting `hand-over-timeout`.
    ///
    /// # Errors
    /// The reason, if the server has stopped by itself.
    pub async fn shutdown(self) -> Result<(), ServiceError> {
        self.stop(Replica::shutdown).await
    }

    /// Runs the program's server, and then [shuts down](Service::shutdown). Once the service is
    /// [stopping](Service::stopping), the server has the time `drain` to finish its requests. So a long request
    /// can't use up the grace period that the hand-over of the vote needs.
    ///
    /// # Errors
    /// As [`Service::shutdown`], or else the error of the program's server: an [`io::Error`] or an [`Error`].
    pub async fn shutdown_after<E: Into<ServiceError>>(
        self,
        server: impl IntoFuture<Output = Result<(), E>>,
        drain: Duration,
    ) -> Result<(), ServiceError> {
        let stopping = self.stopping();
        let overdue = async {
            stopping.await;
            sleep(drain).await;
            warn!(target: LOG_TARGET, "the program's requests have not ended in {drain:?}: the server stops all the same");
        };
        let served = tokio::select! {
            served = server.into_future() => served,
            () = overdue => Ok(()),
        };
        self.shutdown().await?;
        served.map_err(Into::into)
    }

    /// As [`Service::shutdown`], but the replica also [leaves](Replica::leave) the cluster for good.
    ///
    /// # Errors
    /// As [`Replica::leave`].
    pub async fn leave(self) -> Result<(), ServiceError> {
        self.stop(Replica::leave).await
    }

    /// Returns the certificates of the address `http`, if it serves HTTPS.
    #[doc(hidden)]
    #[must_use]
    pub fn certificates(&self) -> Option<Certificates> {
        self.certificates.clone()
    }

    /// Answers the requests in flight at the address `http`, and closes it.
    #[doc(hidden)]
    pub async fn stop_http(&mut self) {
        self.health.note_stop();
        if let Some(http) = self.http.take() {
            http.stop().await;
        }
    }

    async fn stop<F>(mut self, end: impl FnOnce(Replica) -> F) -> Result<(), ServiceError>
    where
        F: Future<Output = Result<(), Error>>,
    {
        self.stop_http().await;
        let failure = timeout(Duration::ZERO, self.replica.failed()).await.ok();
        let longest = SHUTDOWN.saturating_add(self.replica.longest_hand_over());
        let ended = timeout(longest, end(self.replica)).await.unwrap_or_else(|_| {
            warn!(target: LOG_TARGET, "the server did not stop in {} s: it ends without a hand-over", longest.as_secs());
            failure.map_or(Ok(()), Err)
        });
        Ok(ended?)
    }
}

/// Waits for a signal. If the system has refused the handler, the signal keeps its usual effect.
async fn arrival(signal: io::Result<Signal>) {
    match signal {
        Ok(mut signal) => _ = signal.recv().await,
        Err(_) => pending().await,
    }
}

/// Returns a future that resolves at the first SIGTERM or SIGINT after this call.
fn stop_signal() -> impl Future<Output = ()> + Send {
    let [terminate, interrupt] = [SignalKind::terminate(), SignalKind::interrupt()].map(signal);
    async move {
        tokio::select! {
            () = arrival(terminate) => {}
            () = arrival(interrupt) => {}
        }
    }
}

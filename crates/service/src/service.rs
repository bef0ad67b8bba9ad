//! A running service and its graceful shutdown.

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

/// The log target for the service. It differs from the module path, but the log filters of `atomix serve`
/// operators depend on it.
pub(crate) const LOG_TARGET: &str = "atomix_cli::serve";

/// How long a graceful shutdown can take, not counting the time spent waiting for another server to replace
/// this one as a voter.
const SHUTDOWN: Duration = Duration::from_secs(5);

/// A running [`Replica`] with health checks, metrics and graceful shutdown.
///
/// See the [crate documentation](crate) for an example.
#[derive(Debug)]
#[must_use = "the server stops when the service is dropped"]
pub struct Service {
    pub(crate) replica: Replica,
    pub(crate) health: Arc<Health>,
    pub(crate) http: Option<Http>,
    pub(crate) certificates: Option<Certificates>,
    pub(crate) _admin: Option<Admin>,
    /// The task that notifies the replica's clients of SIGTERM or SIGINT. The first call to
    /// [`Service::stopping`] starts it.
    pub(crate) signal_task: OnceLock<JoinSet<()>>,
}

impl Service {
    /// Returns a builder for a service with the given settings.
    pub fn builder(settings: Settings) -> ServiceBuilder {
        ServiceBuilder::new(settings)
    }

    /// Returns the service's replica. Call [`Replica::atomix`] on it to get a client for your application.
    #[must_use = "this method returns the replica and has no other effect"]
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Returns the `/live` and `/ready` routes, which you can merge into your application's router.
    ///
    /// The routes don't require authentication. To serve them on a separate address, use the `admin` setting.
    ///
    /// `/ready` responds with status 503 and the reason if the replica isn't
    /// [ready](atomix::Status::is_ready), or once the service is stopping. It keeps succeeding during an
    /// election, and while the whole cluster is out of disk space, so that clients can still delete data.
    pub fn routes<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        self.router(&PROBES)
    }

    /// Returns the `/metrics` route, for an application that doesn't use the `admin` setting.
    ///
    /// The metrics include the paths of task queues, and the route doesn't require authentication. You should
    /// serve it on a private address, or behind your own authentication. It responds with status 404 if your
    /// application installed its own metrics recorder.
    ///
    /// ```no_run
    /// # async fn example(service: atomix_service::Service) -> std::io::Result<()> {
    /// let listener = tokio::net::TcpListener::bind("127.0.0.1:9701").await?;
    /// axum::serve(listener, service.metrics_route()).await
    /// # }
    /// ```
    pub fn metrics_route<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        self.router(&["/metrics"])
    }

    fn router<S: Clone + Send + Sync + 'static>(&self, paths: &[&'static str]) -> Router<S> {
        paths.iter().fold(Router::new(), |router, &path| {
            let health = self.health.clone();
            router.route(path, any(async move |method: Method| health.answer(&method, path)))
        })
    }

    /// Returns a future that completes when the process receives SIGTERM or SIGINT, or when the server stops
    /// on its own.
    ///
    /// When the future completes, your application should finish its requests and then call
    /// [`Service::shutdown`]. [`Service::shutdown_after`] does both for you.
    ///
    /// Calling this method installs signal handlers, so SIGTERM and SIGINT no longer terminate the process.
    ///
    /// A disk failure doesn't complete the future. The instance instead keeps running and reports that it
    /// isn't ready, so that operators can read the cause in its status.
    ///
    /// # Panics
    /// Panics if it is called outside a tokio runtime that has I/O enabled.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        // Also watch for signals in a separate task. The application may not be polling the returned future
        // yet, because it is still waiting for its first session. Notifying the replica's clients makes that
        // wait time out.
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

    /// Stops the service gracefully.
    ///
    /// This method finishes the requests in flight on the `http` address, and then
    /// [shuts down the replica](Replica::shutdown), which hands off its vote and leadership. That usually
    /// takes milliseconds. At most, it takes five seconds longer than the `hand-over-timeout` setting.
    ///
    /// # Errors
    /// If the server had already stopped on its own, returns the reason.
    pub async fn shutdown(self) -> Result<(), ServiceError> {
        self.stop(Replica::shutdown).await
    }

    /// Runs your application's server, such as an axum server, and [shuts down](Service::shutdown) the
    /// service when it finishes.
    ///
    /// Once the service is [stopping](Service::stopping), your server gets up to `drain` to finish its
    /// requests. An orchestrator usually kills a process that takes too long to stop, so this limit keeps a
    /// slow request from using up the time that the replica needs to hand off its vote.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Service::shutdown`]. If the shutdown succeeds but your server failed,
    /// returns your server's error, which can be an [`io::Error`] or an [`Error`].
    pub async fn shutdown_after<E: Into<ServiceError>>(
        self,
        server: impl IntoFuture<Output = Result<(), E>>,
        drain: Duration,
    ) -> Result<(), ServiceError> {
        let stopping = self.stopping();
        let overdue = async {
            stopping.await;
            sleep(drain).await;
            warn!(target: LOG_TARGET, "the application's requests didn't finish within {drain:?}, so \
                the server is stopping anyway");
        };
        let served = tokio::select! {
            served = server.into_future() => served,
            () = overdue => Ok(()),
        };
        self.shutdown().await?;
        served.map_err(Into::into)
    }

    /// Stops the service gracefully, and permanently [removes](Replica::leave) its replica from the cluster.
    ///
    /// Use this method instead of [`Service::shutdown`] if the instance won't come back.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Replica::leave`].
    pub async fn leave(self) -> Result<(), ServiceError> {
        self.stop(Replica::leave).await
    }

    /// Returns the certificates of the `http` address, or `None` if it doesn't serve HTTPS.
    #[doc(hidden)]
    #[must_use]
    pub fn certificates(&self) -> Option<Certificates> {
        self.certificates.clone()
    }

    /// Finishes the requests in flight on the `http` address, and stops listening on it.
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
            warn!(target: LOG_TARGET, "the server did not stop within {} s, so it is exiting without \
                handing off its responsibilities", longest.as_secs());
            failure.map_or(Ok(()), Err)
        });
        Ok(ended?)
    }
}

/// Waits for a signal. If its handler couldn't be installed, this never completes, and the signal keeps its
/// default behavior.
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

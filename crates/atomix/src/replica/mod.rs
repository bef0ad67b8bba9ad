//! The `Replica` type, which combines an embedded server with its own client.

mod builder;
mod launch;
mod local;
mod own_client;
mod tuning;

use std::convert::Infallible;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use atomix_client::ClientOptions;
use atomix_protocol::Address;
use atomix_protocol::status::Status;
use atomix_resource::Joinable;
use atomix_server::{QueueExport, Server};
use atomix_transport::Transport;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::warn;

pub use self::builder::ReplicaBuilder;
pub use self::local::{LocalReader, LocalState};
use self::own_client::OwnClient;
use crate::atomix::FirstConnection;
use crate::credentials::Renewal;
use crate::guests::GuestRoutes;
use crate::{AccessToken, Atomix, AtomixBuilder, Error, Limit};

/// How long [`Replica::shutdown`] waits for the cluster to close the client's session. A cluster without a
/// quorum can't close it, in which case the session is left to expire.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long [`Replica::ready`] waits before it logs why the replica isn't ready.
const NOT_READY_LOG_DELAY: Duration = Duration::from_secs(3);

/// An Atomix server that is embedded in your application, together with its own client.
///
/// If several instances of your service each start a replica, they form a cluster. Other clients and the
/// `atomix` command can connect to a replica just as they would to any other server.
///
/// ```no_run
/// # async fn example() -> Result<(), atomix::Error> {
/// use atomix::Replica;
///
/// let replica = Replica::builder("127.0.0.1:8701")
///     .cluster_name("shop-production")
///     .data_dir("data/1")
///     .start(["127.0.0.1:8701", "127.0.0.1:8702", "127.0.0.1:8703"])
///     .await?; // the server has loaded its data and is listening
/// replica.ready().await?; // the server has caught up with the leader
///
/// let users = replica.atomix().map::<String, u32>("/users").await?;
/// users.put("ada", &36).await?;
///
/// replica.shutdown().await?; // hands off the server's vote and leadership first
/// # Ok(())
/// # }
/// ```
///
/// You [start](ReplicaBuilder::start) all instances with the same seeds, and the leader decides which of them
/// are voters. All seeds must be running when the cluster starts for the first time. After that, a majority
/// of the voters is enough.
///
/// The `atomix-service` crate wraps a replica with settings from a file and the environment, health checks,
/// metrics and signal handling.
///
/// # Stopping
///
/// Call [`Replica::shutdown`] to stop the server and wait until it has stopped. Dropping the replica also
/// stops the server, but doesn't wait. If the session of [`Replica::atomix`] is still open at that point, its
/// handles keep working through the other servers. If no server is left, their calls fail after 30 seconds.
///
/// A server can also stop on its own, for example when its disk fails. Use [`Replica::failed`] to detect
/// this.
#[must_use = "dropping the replica stops its server"]
pub struct Replica {
    server: Server,
    data_dir: Option<PathBuf>,
    client_options: ClientOptions,
    transport: Arc<dyn Transport>,
    client: OwnClient,
    renewal: Renewal,
    longest_hand_over: Duration,
    longest_election_timeout: Duration,
}

/// # Starting, using and stopping
impl Replica {
    /// Returns a builder for a replica that listens on `address`.
    ///
    /// Other servers and clients connect to the same address, unless you
    /// [advertise](ReplicaBuilder::advertise) a different one.
    pub fn builder(address: impl Into<Address>) -> ReplicaBuilder {
        ReplicaBuilder::new(address.into())
    }

    /// Waits until the server [is ready](Status::is_ready) and the replica's own client has a session.
    ///
    /// A new cluster becomes ready only when all listed servers are running. After its first start, a
    /// majority is enough.
    ///
    /// If the wait takes longer than three seconds, the replica logs a warning that says what it is waiting
    /// for. To see the warning, install a `tracing` subscriber, for example with
    /// `tracing_subscriber::fmt().init()`. If the server itself knows the cause, the same message is available
    /// in [`Status::notice`].
    ///
    /// # Errors
    /// Fails if the server stops, or if the cluster rejects the replica's client.
    pub async fn ready(&self) -> Result<(), Error> {
        tokio::select! {
            ready = self.served() => ready,
            never = self.log_what_is_missing() => match never {},
        }
    }

    async fn served(&self) -> Result<(), Error> {
        loop {
            // Call `atomix` first, because it replaces the replica's client if that client has ended
            // permanently. Until that happens, a server that was started from seeds won't become ready.
            let atomix = self.atomix();
            self.server.ready().await.map_err(|error| Error::stopped(self.data_dir.as_deref(), error))?;
            tokio::select! {
                error = self.failed() => return Err(error),
                session = atomix.session() => match session {
                    // The leader that the server knew of is gone, so wait for the next one.
                    Err(Error::Unreachable { .. }) => {}
                    session => return session.map(|_| ()),
                },
            }
        }
    }

    /// Periodically checks why the replica isn't ready, and logs the reason whenever it changes.
    async fn log_what_is_missing(&self) -> Infallible {
        let mut said = String::new();
        loop {
            sleep(NOT_READY_LOG_DELAY).await;
            let status = self.status();
            let missing = what_is_missing(&status);
            if missing != said {
                warn!(server = %self.address(), "not ready: {missing}");
                missing.clone_into(&mut said);
            }
        }
    }

    /// Returns the replica's own client, which your application can use to open resources.
    ///
    /// The client connects on first use, or when you call [`Replica::ready`]. If the previous client has
    /// ended permanently, this method returns a new one.
    ///
    /// The replica serves this client's linearizable reads from its local copy, after asking the leader which
    /// log index it must have applied. If the local copy is lagging, the leader serves the read instead.
    ///
    /// # Calls before the server is ready
    ///
    /// Until the client has its first session, calls wait for as long as the server isn't ready, for example
    /// because its peers are slow to start. To limit the wait, use `tokio::time::timeout`, or create a client
    /// with [`Replica::client_builder`] and set a connect timeout.
    ///
    /// A waiting call fails as *not done* if you close the client. If the server stopped or was removed from
    /// the cluster, the call also fails as *not done*, but only after waiting for at least ten seconds.
    ///
    /// # How the client finds the cluster
    ///
    /// The client gets the list of members from this replica's server. It never connects to the seeds,
    /// because a seed could point to a server in another cluster. If a server with a
    /// [fixed member list](ReplicaBuilder::bootstrap) lost its data directory, the client uses the cluster
    /// that most of the listed servers belong to.
    #[must_use]
    pub fn atomix(&self) -> Atomix {
        self.client
            .get(|ended| lazy_client(&self.client_options, self.transport.clone(), ended.routes().clone()))
    }

    /// Waits until the server stops on its own, and returns the reason, such as a disk failure, a duplicate
    /// identity or a panic.
    ///
    /// After a disk failure, the server still responds to status requests until you shut it down or drop it.
    ///
    /// A server with a [fixed role](ReplicaBuilder::bootstrap) keeps running when it is removed from the
    /// cluster, so this method keeps waiting in that case.
    pub fn failed(&self) -> Joinable<impl Future<Output = Error> + Send> {
        Joinable::new(async { Error::stopped(self.data_dir.as_deref(), self.server.failed().await) })
    }

    /// Closes the client's session and stops the server gracefully.
    ///
    /// If the cluster doesn't close the session within a second, the session is left to expire. If the server
    /// is the leader, it tries to transfer its leadership first. When this method returns, the address and
    /// the data directory can be reused.
    ///
    /// A voter that was [started](ReplicaBuilder::start) from seeds also tries to hand off its vote:
    ///
    /// - If a healthy standby or reserve member can take the vote, it becomes a voter in this server's place.
    ///   If that member is still copying the state, the server waits for at most the
    ///   [`hand_over_timeout`](ReplicaBuilder::hand_over_timeout).
    /// - If no member can take the vote, the stopped server remains a voter. It logs a warning if stopping
    ///   leaves the cluster without a quorum. A member with an ephemeral disk can't take a vote that the
    ///   persistent disks need for their majority.
    /// - If the server has an [ephemeral disk](ReplicaBuilder::ephemeral_disk), it leaves the cluster
    ///   instead, unless it is the last member.
    ///
    /// # Errors
    /// If the server had already stopped on its own, returns the reason.
    pub async fn shutdown(self) -> Result<(), Error> {
        self.close_client().await;
        let Replica { server, data_dir, .. } = self;
        server.shutdown().await.map_err(|error| Error::stopped(data_dir.as_deref(), error))
    }

    /// Stops the server and removes it from the cluster.
    ///
    /// Use this method instead of [`Replica::shutdown`] if the instance won't come back, for example when you
    /// scale down. If the server is a voter and no member can take its place, the cluster is left with one
    /// voter fewer. The last member of a cluster never leaves.
    ///
    /// If you start the server again later, it sets its old data aside and joins as a new member.
    ///
    /// # Errors
    /// Fails if the replica wasn't [started](ReplicaBuilder::start) from seeds, or if no leader removed it in
    /// time. The server is stopped even if this method fails.
    pub async fn leave(self) -> Result<(), Error> {
        self.close_client().await;
        let Replica { server, data_dir, .. } = self;
        server.leave().await.map_err(|error| Error::stopped(data_dir.as_deref(), error))
    }

    /// Closes the replica's own client. If the cluster doesn't respond in time, the session expires.
    async fn close_client(&self) {
        let atomix = self.atomix();
        let mut closing = std::pin::pin!(atomix.close());
        let is_done = timeout(CLOSE_TIMEOUT, &mut closing).await.is_ok();
        let has_ended = *atomix.states().borrow() == crate::ClientState::Ended;
        if !is_done && has_ended {
            // The session is closed, but a bus is still delivering one-way messages.
            let _ = closing.await;
        }
    }

    /// Returns the maximum time that a stopping server waits for another member to take over as a voter. The
    /// time is zero if the replica wasn't started from seeds.
    #[doc(hidden)]
    #[must_use]
    #[doc(alias = "hand_over_timeout")]
    pub fn longest_hand_over(&self) -> Duration {
        self.longest_hand_over
    }

    /// Returns a function that tells the replica's clients that the application is stopping.
    ///
    /// After you call the function, calls that are waiting for a first session give up after the connect
    /// timeout, instead of waiting until the server is ready.
    #[doc(hidden)]
    pub fn stop_notifier(&self) -> impl FnOnce() + Send + use<> {
        let flag = self.client_options.own_server.as_ref().map(|server| server.is_stopping.clone());
        move || {
            flag.iter().for_each(|is_stopping| is_stopping.store(true, std::sync::atomic::Ordering::Relaxed))
        }
    }

    /// Returns the maximum [election timeout](ReplicaBuilder::election_timeout).
    #[doc(hidden)]
    #[must_use]
    pub fn longest_election_timeout(&self) -> Duration {
        self.longest_election_timeout
    }

    /// Returns the task queue gauges of all servers in this process.
    #[doc(hidden)]
    #[must_use]
    pub fn queue_export() -> &'static QueueExport {
        QueueExport::global()
    }
}

/// # Status
impl Replica {
    /// Returns the server's status, which is at most a few dozen milliseconds old.
    ///
    /// Once the server has stopped, the status reports that it isn't ready and has no leader, and
    /// [`Status::notice`] gives the reason. The role is then `failed` if the disk failed, `removed` if a
    /// server with a [fixed role](ReplicaBuilder::bootstrap) was removed from the cluster, and `stopped`
    /// otherwise.
    ///
    /// A replica that was [started](ReplicaBuilder::start) from seeds also reports that it isn't ready while
    /// its own client is unusable. That is the case if the client has ended permanently, or if it can't
    /// recover because your application still holds a lost guard.
    #[must_use]
    pub fn status(&self) -> Status {
        self.server.status()
    }

    /// Returns a channel that tracks the server's status.
    ///
    /// When the server stops, the channel delivers one final status and then closes.
    #[must_use]
    pub fn statuses(&self) -> watch::Receiver<Status> {
        self.server.statuses()
    }

    /// Returns the address at which other servers reach this server.
    ///
    /// This is the [advertised](ReplicaBuilder::advertise) address if you set one, and otherwise the address
    /// that the server listens on.
    #[must_use]
    pub fn address(&self) -> &Address {
        self.server.address()
    }

    /// Returns the transport of the replica's client, for requests to individual servers.
    #[doc(hidden)]
    #[must_use]
    pub fn client_transport(&self) -> Arc<dyn Transport> {
        self.transport.clone()
    }

    /// Returns a function that sets a custom gauge, which `atomix doctor` receives along with the server's
    /// own gauges.
    #[doc(hidden)]
    pub fn gauge_setter(&self) -> impl Fn(&'static str, u64) + Send + Sync + use<> {
        let remark = self.server.remark();
        move |name, value| remark.set_gauge(name, value)
    }
}

/// # Changing settings without a restart
impl Replica {
    /// Replaces the server's quota and per-client limits while it is running.
    ///
    /// Any limit that is missing from `limits` is reset to its default. Lowering a limit only rejects new
    /// requests, so a lower quota never deletes data, for example.
    ///
    /// # Errors
    /// Returns [`Error::Settings`] if a limit is zero. The previous limits then remain in effect.
    pub fn replace_limits(&self, limits: impl IntoIterator<Item = (Limit, u64)>) -> Result<(), Error> {
        let replaced = self.server.replace_limits(limits.into_iter().collect());
        replaced.map_err(|error| Error::starting(self.data_dir.as_deref(), error))
    }

    /// Switches to different TLS files for new connections.
    ///
    /// You don't need to call this method if you overwrite the existing files, because the server reloads
    /// those automatically.
    ///
    /// # Errors
    /// Returns [`Error::Settings`] if the server doesn't use TLS, if the files can't be used, or if they
    /// belong to another server. The previous certificates then remain in use.
    #[cfg(feature = "tls")]
    pub async fn replace_tls(&self, files: crate::tls::TlsFiles) -> Result<(), Error> {
        let Some(tls) = self.renewal.tls.clone() else {
            return Err(Error::Settings(
                "this server is running without TLS; restart it with certificates to enable TLS".into(),
            ));
        };
        match tokio::task::spawn_blocking(move || tls.replace(files)).await {
            Ok(replaced) => replaced.map_err(|error| Error::Settings(error.to_string())),
            Err(error) => Err(Error::Stopped(error.to_string())),
        }
    }

    /// Switches to a different access token for new connections.
    ///
    /// # Errors
    /// Returns [`Error::Settings`] if the server was started without a token.
    pub fn replace_token(&self, token: AccessToken) -> Result<(), Error> {
        let Some(slot) = &self.renewal.token else {
            return Err(Error::Settings(
                "this server is running without a token; restart it with one".into(),
            ));
        };
        slot.replace(token);
        Ok(())
    }
}

/// # Additional clients and local reads
impl Replica {
    /// Returns a builder for an additional client, along with the addresses to pass to its `connect` method.
    ///
    /// Use this method instead of [`Replica::atomix`] if part of your application needs a separate session.
    /// The builder starts with the settings and permissions of the replica's own client. The addresses
    /// include only this replica, because the client gets the other members from the replica's server.
    pub fn client_builder(&self) -> (AtomixBuilder, Vec<Address>) {
        let mut builder = AtomixBuilder::with_options(self.client_options.clone());
        builder.first_connection = FirstConnection::WaitsForServer;
        (builder.transport(self.transport.clone()), self.client_options.servers.clone())
    }

    /// Returns a reader for this server's local copies of resources.
    ///
    /// Use the reader instead of a handle if your reads must work without a quorum and you can accept stale
    /// data.
    #[must_use]
    pub fn local_reader(&self) -> LocalReader {
        LocalReader(self.server.machine_reader())
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica").field("server", &self.server).finish_non_exhaustive()
    }
}

/// Describes why the replica isn't ready yet.
fn what_is_missing(status: &Status) -> &str {
    // Ignore a notice that is only a warning, because warnings don't affect readiness.
    let names_cause = !status.notice.is_empty() && !status.notice.starts_with("warning: ");
    if names_cause {
        &status.notice
    } else if status.leader.is_none() {
        "no leader is known"
    } else {
        "the cluster has not opened a session yet"
    }
}

/// Creates a replica's own client. The first address in `options.servers` must be that of the replica's
/// server.
fn lazy_client(options: &ClientOptions, transport: Arc<dyn Transport>, routes: GuestRoutes) -> Atomix {
    let mut options = options.clone();
    if options.read_from.is_none() {
        options.read_from = options.servers.first().cloned();
        // Send only linearizable reads to the local server. On that server, a read with weaker consistency
        // could return stale data or have to wait for a heartbeat, and the application didn't opt in to
        // either.
        options.reads_only_linearizably_there = true;
    }
    Atomix::lazy(options, transport, routes, FirstConnection::WaitsForServer)
}

#[cfg(test)]
mod tests {
    use atomix_protocol::ServerId;

    use super::*;

    #[test]
    fn a_server_that_is_not_ready_says_why() {
        let status = |leader, notice: &str| Status { leader, notice: notice.into(), ..Status::default() };
        for (status, words) in [
            (status(None, "waits for b:1"), "waits for b:1"),
            (status(None, ""), "no leader"),
            (status(Some(ServerId(1)), ""), "session"),
        ] {
            assert!(what_is_missing(&status).contains(words), "{words}");
        }
    }
}

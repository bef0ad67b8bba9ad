//! A server in this process, with its client.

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
use atomix_server::Server;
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

/// Maximum wait of [`Replica::shutdown`] for the end of the session. A cluster without a majority can't end
/// it. The session then ends by its timeout.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time after which [`Replica::ready`] logs what is missing.
const SILENCE: Duration = Duration::from_secs(3);

/// A server inside your program, with a client of its own.
///
/// If several instances of a service each start a replica, they are the cluster. Other clients and the
/// command line connect to a replica as to any server.
///
/// ```no_run
/// # async fn example() -> Result<(), atomix::Error> {
/// use atomix::Replica;
///
/// let replica = Replica::builder("127.0.0.1:8701")
///     .cluster_name("shop-production")
///     .data_dir("data/1")
///     .start(["127.0.0.1:8701", "127.0.0.1:8702", "127.0.0.1:8703"])
///     .await?; // the server has recovered its data, and listens
/// replica.ready().await?; // the server has caught up with a leader
///
/// let users = replica.atomix().map::<String, u32>("/users").await?;
/// users.put("ada", &36).await?;
///
/// replica.shutdown().await?; // the server hands over its vote and its leadership first
/// # Ok(())
/// # }
/// ```
///
/// All instances [start](ReplicaBuilder::start) with the same seeds, and the leader chooses which of them vote. The
/// first start of a cluster needs all seeds. Later, a majority of the voters is enough. The crate `atomix-service`
/// adds settings from a file and the environment, probes, metrics and signals.
///
/// # Stopping
///
/// Stop a replica with [`Replica::shutdown`], which waits until the server has stopped. Dropping the replica
/// also stops the server, but does not wait. Handles from [`Replica::atomix`] whose session is still open
/// continue with the other servers. If no server is left, their calls fail after 30 seconds.
///
/// A server can also stop by itself, for example after a failure of its disk. [`Replica::failed`] reports
/// that.
#[must_use = "dropping it stops its server"]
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
    /// Returns a builder for a replica that listens at `address`. The other servers and clients connect to
    /// the same address, unless the replica [advertises](ReplicaBuilder::advertise) another.
    pub fn builder(address: impl Into<Address>) -> ReplicaBuilder {
        ReplicaBuilder::new(address.into())
    }

    /// Waits until the server [is ready](Status::is_ready), and the replica's own client has a session. A new
    /// cluster needs all listed servers for that. Later, a majority is enough.
    ///
    /// After three seconds, a warning in the log names what is missing. Programs see the log if they have a
    /// subscriber of `tracing`, for example `tracing_subscriber::fmt::init()`. [`Status::notice`] has the
    /// same text.
    ///
    /// # Errors
    /// If the server stops, or the cluster refuses its client.
    pub async fn ready(&self) -> Result<(), Error> {
        tokio::select! {
            ready = self.served() => ready,
            never = self.say_what_is_missing() => match never {},
        }
    }

    async fn served(&self) -> Result<(), Error> {
        loop {
            // A client that has ended keeps the server from being ready, so it is replaced first.
            let atomix = self.atomix();
            self.server.ready().await.map_err(|error| Error::stopped(self.data_dir.as_deref(), error))?;
            tokio::select! {
                error = self.failed() => return Err(error),
                session = atomix.session() => match session {
                    // The known leader has gone. Wait for the next one.
                    Err(Error::Unreachable { .. }) => {}
                    session => return session.map(|_| ()),
                },
            }
        }
    }

    /// Logs what is missing, and again whenever that changes.
    async fn say_what_is_missing(&self) -> Infallible {
        let mut said = String::new();
        loop {
            sleep(SILENCE).await;
            let status = self.status();
            let missing = what_is_missing(&status);
            if missing != said {
                warn!(server = %self.address(), "not ready: {missing}");
                missing.clone_into(&mut said);
            }
        }
    }

    /// Returns the replica's own client. The client connects at its first use, or in [`Replica::ready`]. If
    /// the last client has ended for good, the call returns a new client.
    ///
    /// Until the client has its first session, calls wait for as long as the server is not ready, for example
    /// because its peers start late. They fail as *not done* if the program closes the client, or, after
    /// ten seconds at the earliest, if the server has ended or was removed. To wait less, use
    /// `tokio::time::timeout`, or [`Replica::client_builder`] with a connect timeout.
    ///
    /// The client learns the members from this replica's server. It never connects to the seeds, because a seed
    /// may name another cluster's server. If a server with a [fixed list](ReplicaBuilder::bootstrap) has lost
    /// its directory, the client uses the cluster to which most listed servers belong.
    ///
    /// This replica answers the client's linearizable reads from its own copy, after it has asked the leader for a
    /// read index. If the copy lags, the leader answers.
    #[must_use]
    pub fn atomix(&self) -> Atomix {
        self.client
            .get(|ended| lazy_client(&self.client_options, self.transport.clone(), ended.routes().clone()))
    }

    /// Waits until the server stops by itself, and returns the reason, such as a failed disk, a duplicate
    /// identity or a panic. After a disk failure, the server still answers status requests, until it is shut
    /// down or dropped.
    pub fn failed(&self) -> Joinable<impl Future<Output = Error> + Send> {
        Joinable::new(async { Error::stopped(self.data_dir.as_deref(), self.server.failed().await) })
    }

    /// Closes the client's session and stops the server. If the server leads, another one takes over first.
    /// When the call returns, the address and the data directory are free.
    ///
    /// A voter that has [started](ReplicaBuilder::start) from seeds also hands its vote to a standby, and
    /// [waits](ReplicaBuilder::hand_over_timeout) if the standby is still copying the state. Without a
    /// standby, the stopped server stays a voter, and logs a warning if the cluster loses its majority. With
    /// an [ephemeral disk](ReplicaBuilder::ephemeral_disk), the server leaves the cluster instead.
    ///
    /// # Errors
    /// The reason, if the server has already stopped by itself.
    pub async fn shutdown(self) -> Result<(), Error> {
        // Without an answer, the cluster ends the session by its timeout.
        let _ = timeout(CLOSE_TIMEOUT, self.atomix().close()).await;
        let Replica { server, data_dir, .. } = self;
        server.shutdown().await.map_err(|error| Error::stopped(data_dir.as_deref(), error))
    }

    /// Prefer this to [`Replica::shutdown`] when the instance will not return, as when a service scales down.
    /// The server stops, and also leaves the cluster.
    ///
    /// Without a standby, the cluster then has one voter less. The last member never leaves. If the server
    /// starts again, it sets its data aside and joins as a new member.
    ///
    /// # Errors
    /// If the replica has not [started](ReplicaBuilder::start) from seeds, or no leader has removed it in time. The
    /// server has stopped in each case.
    pub async fn leave(self) -> Result<(), Error> {
        let _ = timeout(CLOSE_TIMEOUT, self.atomix().close()).await;
        let Replica { server, data_dir, .. } = self;
        server.leave().await.map_err(|error| Error::stopped(data_dir.as_deref(), error))
    }

    /// Returns the maximum wait of a stop for the successor of a vote.
    #[doc(hidden)]
    #[must_use]
    #[doc(alias = "hand_over_timeout")]
    pub fn longest_hand_over(&self) -> Duration {
        self.longest_hand_over
    }

    /// Returns a function that tells the replica's clients that the program stops. Their first calls then wait
    /// only for the connect timeout, and no longer for late peers.
    #[doc(hidden)]
    pub fn stop_notifier(&self) -> impl FnOnce() + Send + use<> {
        let flag = self.client_options.own_server.as_ref().map(|server| server.is_stopping.clone());
        move || {
            flag.iter().for_each(|is_stopping| is_stopping.store(true, std::sync::atomic::Ordering::Relaxed))
        }
    }

    /// Returns the upper end of the [election timeout](ReplicaBuilder::election_timeout).
    #[doc(hidden)]
    #[must_use]
    pub fn longest_election_timeout(&self) -> Duration {
        self.longest_election_timeout
    }
}

/// # Status
impl Replica {
    /// Returns the status of the server. It is at most a few dozen milliseconds old.
    ///
    /// A server that has ended is not ready, knows no leader, and has the reason in [`Status::notice`]. Its
    /// role is `stopped`, or `failed` after a failure of its disk, or `removed` after its removal.
    ///
    /// A replica that has [started](ReplicaBuilder::start) from seeds is also not ready while its client has ended
    /// for good, or can't recover because the program keeps a lost guard.
    #[must_use]
    pub fn status(&self) -> Status {
        self.server.status()
    }

    /// Returns the status and its changes. The channel closes after the status that reports the end.
    #[must_use]
    pub fn statuses(&self) -> watch::Receiver<Status> {
        self.server.statuses()
    }

    /// Returns the address at which the server listens.
    #[must_use]
    pub fn address(&self) -> &Address {
        self.server.address()
    }

    /// Returns a function that sets a gauge for `atomix doctor`, beside those of the server.
    #[doc(hidden)]
    pub fn gauge_setter(&self) -> impl Fn(&'static str, u64) + Send + Sync + use<> {
        let remark = self.server.remark();
        move |name, value| remark.set_gauge(name, value)
    }
}

/// # Changing settings without a restart
impl Replica {
    /// Replaces the quota and the limits of clients, without a restart. A limit that is missing from `limits`
    /// returns to its default. A lower limit only refuses further use: for example, a lower quota deletes no
    /// data.
    ///
    /// # Errors
    /// [`Error::Settings`] if a limit is zero. The earlier limits then stay.
    pub fn replace_limits(&self, limits: impl IntoIterator<Item = (Limit, u64)>) -> Result<(), Error> {
        let replaced = self.server.replace_limits(limits.into_iter().collect());
        replaced.map_err(|error| Error::starting(self.data_dir.as_deref(), error))
    }

    /// Uses other TLS files for new connections. Files that change in place need no call.
    ///
    /// # Errors
    /// [`Error::Settings`] if the server runs without TLS, if the files can't be used, or if they are those
    /// of another server. The previous certificates then stay in use.
    #[cfg(feature = "tls")]
    pub async fn replace_tls(&self, files: crate::tls::TlsFiles) -> Result<(), Error> {
        let Some(tls) = self.renewal.tls.clone() else {
            return Err(Error::Settings("this server runs without TLS: restart it with certificates".into()));
        };
        match tokio::task::spawn_blocking(move || tls.replace(files)).await {
            Ok(replaced) => replaced.map_err(|error| Error::Settings(error.to_string())),
            Err(error) => Err(Error::Stopped(error.to_string())),
        }
    }

    /// Uses another access token for new connections.
    ///
    /// # Errors
    /// [`Error::Settings`] if the server was started without a token.
    pub fn replace_token(&self, token: AccessToken) -> Result<(), Error> {
        let Some(slot) = &self.renewal.token else {
            return Err(Error::Settings("this server runs without a token: restart it with one".into()));
        };
        slot.replace(token);
        Ok(())
    }
}

/// # Further clients and local reads
impl Replica {
    /// Prefer this to [`Replica::atomix`] when a part of the program needs a separate session. Returns a
    /// builder with the settings and the rights of the replica's own client, and the addresses to pass to
    /// `connect`. The addresses name only this replica, because the builder knows the other members.
    pub fn client_builder(&self) -> (AtomixBuilder, Vec<Address>) {
        let mut builder = AtomixBuilder::with_options(self.client_options.clone());
        builder.first_connection = FirstConnection::WaitsForServer;
        (builder.transport(self.transport.clone()), self.client_options.servers.clone())
    }

    /// Returns a reader of this server's own copies of resources. Prefer it to a handle when reads must work
    /// without a majority, and may be stale.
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

/// Describes what the server waits for.
fn what_is_missing(status: &Status) -> &str {
    // A warning alone keeps no server from being ready.
    let names_cause = !status.notice.is_empty() && !status.notice.starts_with("warning: ");
    if names_cause {
        &status.notice
    } else if status.leader.is_none() {
        "no leader is known"
    } else {
        "the cluster has not opened a session yet"
    }
}

/// Returns a replica's own client. The first of its servers is that replica.
fn lazy_client(options: &ClientOptions, transport: Arc<dyn Transport>, routes: GuestRoutes) -> Atomix {
    let mut options = options.clone();
    if options.read_from.is_none() {
        options.read_from = options.servers.first().cloned();
        // Here a weaker read could be stale, or wait for a heartbeat, and the program has not asked for that.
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

//! The builder that configures and connects a client.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use atomix_client::ClientOptions;
use atomix_protocol::limits::{COMMAND_BYTES_MAX, COMMAND_BYTES_MIN, with_headroom};
use atomix_protocol::{Address, ClientId};
use atomix_transport::Transport;

use super::FirstConnection;
use crate::guests::GuestRoutes;
use crate::overview::Introduction;
use crate::{AccessToken, Atomix, Credentials, Error, Host, IntoAddresses};

/// Configures and connects a client, including its timeouts, credentials and session recovery.
///
/// Create a builder with [`Atomix::builder`], and finish by calling [`connect`](AtomixBuilder::connect). The
/// defaults work for most applications.
#[derive(Clone)]
#[must_use]
pub struct AtomixBuilder {
    pub(super) options: ClientOptions,
    pub(super) credentials: Credentials,
    pub(crate) first_connection: FirstConnection,
}

/// # Common settings
impl AtomixBuilder {
    /// Makes the client connect only to a cluster with the given name.
    ///
    /// This protects you from mistakes such as a staging client that writes to production because of a stale
    /// address. You must set the name on the servers before you set it on the clients. By default, the client
    /// accepts any cluster.
    ///
    /// ```
    /// let builder = atomix::Atomix::builder().cluster_name("shop-production");
    /// ```
    pub fn cluster_name(mut self, name: impl Into<String>) -> Self {
        self.credentials = self.credentials.cluster_name(name);
        self
    }

    /// Sets a label that helps [operators](crate::overview) identify this client's sessions.
    ///
    /// The first 200 bytes of the label are shown alongside the program name, host and process ID. The label
    /// has no effect on the client's permissions.
    ///
    /// ```
    /// let builder = atomix::Atomix::builder().label("invoices, shard 3");
    /// ```
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.options.label = label.into();
        self
    }

    /// Connects to the cluster, and returns the client once its session is open.
    ///
    /// # Errors
    /// Fails if the client can't find a leader within the connect timeout, if an address is malformed, or if
    /// the listed servers belong to different clusters.
    pub async fn connect<A>(self, servers: impl IntoAddresses<A>) -> Result<Atomix, Error> {
        let atomix = self.lazy(servers.into_addresses())?;
        atomix.client().await?;
        Ok(atomix)
    }

    /// Returns a client that connects when it is first used.
    pub(crate) fn lazy(mut self, servers: Vec<Address>) -> Result<Atomix, Error> {
        // `atomix import` sets the limit to the size of the largest command that any server can accept. That
        // size is slightly above the configurable range, so skip the range check for it.
        if self.options.command_bytes != with_headroom(COMMAND_BYTES_MAX) {
            check_command_bytes(self.options.command_bytes)?;
        }
        self.options.servers = servers;
        let name = self.credentials.expected_name()?;
        let (transport, renewal) = self.credentials.renewable()?;
        Ok(Atomix::lazy(self.options, transport, GuestRoutes::of(&renewal, name), self.first_connection))
    }

    pub(crate) fn with_options(options: ClientOptions) -> Self {
        AtomixBuilder { options, credentials: Credentials::new(), first_connection: FirstConnection::Timed }
    }
}

/// # Security
impl AtomixBuilder {
    /// Makes the client connect over TLS.
    ///
    /// To authenticate, the client needs either a certificate in `files` or an
    /// [access token](AtomixBuilder::token).
    #[cfg(feature = "tls")]
    pub fn tls(mut self, files: crate::tls::TlsFiles) -> Self {
        self.credentials = self.credentials.tls(files);
        self
    }

    /// Sets the access token that the client authenticates with.
    ///
    /// Unless you also enable TLS, the token is sent unencrypted.
    pub fn token(mut self, token: AccessToken) -> Self {
        self.credentials = self.credentials.token(token);
        self
    }
}

/// # Timeouts and limits
impl AtomixBuilder {
    /// Sets how long the leader waits without hearing from this client before the session expires. The
    /// default is 5 seconds.
    ///
    /// With a shorter timeout, the locks of a crashed process are released sooner, but a healthy process is
    /// more likely to lose its session during a brief pause. The cluster raises or lowers the timeout if it
    /// is outside the range that the servers allow.
    ///
    /// A guard is lost when no keep-alive has been confirmed for about 90% of this timeout. The keep-alives
    /// are sent from your tokio runtime, so blocking all of its threads can cost you your locks.
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.options.session_timeout = timeout;
        self
    }

    /// Sets how long [`AtomixBuilder::connect`] tries to open a session. The default is 10 seconds.
    ///
    /// By default, a client of an embedded server additionally waits until that server is ready. Setting a
    /// connect timeout disables this extra wait.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.options.connect_timeout = timeout;
        self.first_connection = FirstConnection::Timed;
        self
    }

    /// Sets how long each operation can take before it fails. The default is 30 seconds.
    ///
    /// A read that exceeds the timeout fails as *not done*. A write fails as *unknown*, even if the client
    /// was disconnected, because the client keeps trying to send it until the session ends. The exception is
    /// a write that was held back because too many calls were in flight, or that was
    /// [waiting for a new session](AtomixBuilder::wait_for_recovery). Such a write fails as *not done*.
    pub fn operation_timeout(mut self, timeout: Duration) -> Self {
        self.options.operation_timeout = Some(timeout);
        self
    }

    /// Limits the total size of the calls that can be queued in the client under backpressure. The default is
    /// 1 GiB.
    ///
    /// Each call counts as the size of its encoded arguments plus 256 bytes. When the limit is reached, new
    /// calls fail with [`NotDone::Busy`](crate::NotDone::Busy). With a limit of zero, calls fail as soon as
    /// 1,024 of them are in flight.
    ///
    /// The limit doesn't apply to requests that Atomix makes internally, such as releasing a lock.
    ///
    /// ```
    /// let builder = atomix::Atomix::builder().waiting_bytes(16 << 20);
    /// ```
    pub fn waiting_bytes(mut self, bytes: usize) -> Self {
        self.options.waiting_bytes = bytes;
        self
    }

    /// Sets the maximum size of a command or query that this client sends.
    ///
    /// The size must be between 1 MiB, which is the default, and 1,664 KiB. You must configure the same limit
    /// on the servers. Larger calls fail with [`NotDone::TooLarge`](crate::NotDone::TooLarge).
    ///
    /// ```
    /// let builder = atomix::Atomix::builder().command_bytes(1_536 << 10);
    /// ```
    pub fn command_bytes(mut self, bytes: usize) -> Self {
        self.options.command_bytes = bytes;
        self
    }
}

/// # Recovery options
impl AtomixBuilder {
    /// Makes the client open a new session automatically when its session is lost, for example after a long
    /// network outage.
    ///
    /// This is the default, so you only need this method to undo
    /// [`end_with_session`](AtomixBuilder::end_with_session). Your existing handles keep working in the new
    /// session, and [`Atomix::states`] reports the progress of the recovery.
    ///
    /// Losing a session has the following consequences:
    ///
    /// - **Pending operations fail** as *not done* or *unknown*. The client never sends them again in the new
    ///   session.
    /// - **Waits continue** in the new session, within their time limits. This applies to calls such as `lock`,
    ///   `take` and `submit_and_wait`, but not to a barrier, or to a wait inside `run` or a handler.
    /// - **Other new calls fail** as *not done* until the new session is open, unless you enable
    ///   [`wait_for_recovery`](AtomixBuilder::wait_for_recovery).
    /// - **Guards are lost**, including those of locks. The client opens the new session only after you drop
    ///   them, unless you enable [`recover_despite_guards`](AtomixBuilder::recover_despite_guards). The log
    ///   and the errors of failed calls identify the guards that you still have to drop. If you keep a
    ///   guard for the [operation timeout](AtomixBuilder::operation_timeout), then workers, schedules, shard
    ///   members, streams and waits return such an error too.
    /// - **Streams end**, unless you made them `resubscribing()`. Views catch up automatically, and fail
    ///   only while a lost guard blocks the recovery.
    /// - **Election candidates lose their position.** They register again, behind the other candidates.
    ///
    /// Before each attempt to open the session, the client pauses for a random time of up to five seconds, so
    /// that many clients don't reconnect at once. It doesn't recover if it was closed, if its access is still
    /// denied, or if another session with the same [client ID](AtomixBuilder::client_id) replaced its own.
    ///
    /// If the client finds a different cluster at the servers' addresses for five seconds, it stops trying to
    /// recover and reports [`SessionEnd::ClusterReplaced`](crate::SessionEnd::ClusterReplaced).
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), atomix::Error> {
    /// use atomix::{Atomix, ClientState};
    ///
    /// let atomix = Atomix::connect(["127.0.0.1:8701"]).await?;
    /// let mut states = atomix.states();
    /// loop {
    ///     match *states.borrow_and_update() {
    ///         ClientState::Recovering { guards } => println!("{guards} lost guards are to be dropped"),
    ///         ClientState::Ended => break,
    ///         _ => {}
    ///     }
    ///     let _ = states.changed().await;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn recover(mut self) -> Self {
        self.options.recover = true;
        self
    }

    /// Makes the client end when its session is lost, instead of [opening a new one](AtomixBuilder::recover).
    ///
    /// Use this if your program exits and is restarted when it loses its session. The client then reports
    /// [`ClientState::Ended`](crate::ClientState::Ended), and all of its calls and views fail.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use atomix::{Atomix, ClientState};
    ///
    /// let atomix = Atomix::builder().end_with_session().connect(["127.0.0.1:8701"]).await?;
    /// atomix.states().wait_for(|state| *state == ClientState::Ended).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn end_with_session(mut self) -> Self {
        self.options.recover = false;
        self
    }

    /// Makes calls wait for the new session during a [recovery](AtomixBuilder::recover) instead of failing.
    ///
    /// Waiting is useful in a batch job, for example. A call that you make between two sessions waits for up
    /// to the [operation timeout](AtomixBuilder::operation_timeout). So does a call that the client hadn't
    /// sent yet when the session ended. A command that was already sent still fails as *unknown*.
    ///
    /// Once the new session is open, the client sends the waiting reads and writes in their original order.
    /// Calls that start something in the session, such as a watch or a lock request, are sent after those.
    ///
    /// To make sure that locks still protect your writes, calls fail instead of waiting in these cases:
    ///
    /// - A fenced command fails when its session ends.
    /// - Any command that you made while the client held a guard fails when that session ends.
    /// - If a lost guard blocks the recovery for one second, reads and writes fail with an error that
    ///   identifies the guard. Waits, such as `lock`, fail after the operation timeout. Workers and streams
    ///   keep waiting for you to drop the guard.
    ///
    /// ```
    /// let builder = atomix::Atomix::builder().wait_for_recovery();
    /// ```
    pub fn wait_for_recovery(mut self) -> Self {
        self.options.wait_for_recovery = true;
        self.recover()
    }

    /// Makes the client [recover](AtomixBuilder::recover) without waiting for you to drop lost guards.
    ///
    /// Use this if a task that holds on to a lost guard, such as a long download, must not block the rest of
    /// your service.
    ///
    /// The guards are still lost, but a task that ignores the loss can write again through the new session.
    /// You must therefore use `fenced` handles for any data that a lock protects.
    ///
    /// ```
    /// let builder = atomix::Atomix::builder().recover_despite_guards();
    /// ```
    pub fn recover_despite_guards(mut self) -> Self {
        self.options.recover_despite_guards = true;
        self.recover()
    }
}

/// # Advanced settings
impl AtomixBuilder {
    /// Sends this client's reads to the given server instead of the leader.
    ///
    /// Linearizable reads remain linearizable, because the server first asks the leader which log index it
    /// must have applied. Reads that this server would have to delay, such as one that follows a write in
    /// flight, still go to the leader.
    pub fn read_from(mut self, server: impl Into<Address>) -> Self {
        self.options.read_from = Some(server.into());
        self
    }

    /// Sets the ID that identifies this client across its sessions. By default, the ID is random.
    ///
    /// A new session with the same client ID replaces the previous one, so clients that run at the same time
    /// must have different IDs. A client with a fixed ID ends instead of recovering if it had to abandon its
    /// session, for example because events were missing. Another process may be using the ID by then.
    pub fn client_id(mut self, client: ClientId) -> Self {
        self.options.client = Some(client);
        self
    }

    /// Makes the client identify itself to the cluster as `caller`. The client reports the program, host,
    /// process ID and version from `caller` instead of its own.
    ///
    /// A gateway should use this setting. Otherwise, the gateway is listed as the holder of its callers'
    /// locks, and an operator might stop it in order to free one of them. By default, clients created by a
    /// [`Reception`](crate::guests::Reception) don't report any process.
    ///
    /// The client also stays out of this process's client metrics and task traces.
    ///
    /// Fields that are empty in `caller` aren't reported. To set the label, use [`AtomixBuilder::label`].
    ///
    /// ```
    /// let mut caller = atomix::overview::Introduction::default();
    /// caller.host = "web-1".into();
    /// caller.pid = Some(4242);
    /// let builder = atomix::Atomix::builder().on_behalf_of(&caller);
    /// ```
    pub fn on_behalf_of(mut self, caller: &Introduction) -> Self {
        self.options.on_behalf_of = Some(caller.bounded());
        self
    }

    /// Makes the client connect over a custom transport instead of TCP.
    pub fn transport(mut self, transport: Arc<dyn Transport>) -> Self {
        self.credentials = self.credentials.over(transport);
        self
    }

    /// Sets a custom source of time and random numbers for the client, for example in a simulation. The
    /// default is the operating system.
    pub fn host(mut self, host: Arc<dyn Host>) -> Self {
        self.options.host = host;
        self
    }
}

/// Checks that a configured maximum command size is within the supported range.
pub(crate) fn check_command_bytes(bytes: usize) -> Result<(), Error> {
    if (COMMAND_BYTES_MIN..=COMMAND_BYTES_MAX).contains(&bytes) {
        return Ok(());
    }
    Err(Error::Settings(format!(
        "{bytes} bytes is not a valid maximum command size; choose a value between {} MiB and {} KiB",
        COMMAND_BYTES_MIN >> 20,
        COMMAND_BYTES_MAX >> 10
    )))
}

impl fmt::Debug for AtomixBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AtomixBuilder").field("options", &self.options).finish_non_exhaustive()
    }
}

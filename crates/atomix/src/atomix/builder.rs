//! Settings of a client.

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

/// Settings of a client: timeouts, credentials, and recovery after a lost session.
///
/// Begin with [`Atomix::builder`], and end with [`connect`](AtomixBuilder::connect). A service also calls
/// [`recover`](AtomixBuilder::recover). The other defaults suit most programs.
#[derive(Clone)]
#[must_use]
pub struct AtomixBuilder {
    pub(super) options: ClientOptions,
    pub(super) credentials: Credentials,
    pub(crate) first_connection: FirstConnection,
}

/// # Everyday settings
impl AtomixBuilder {
    /// Lets the client open a new session when the last one has ended, for example after a network failure.
    /// Set this in every long-running service. The program's handles work again in the new session:
    ///
    /// - Nothing is sent twice. Pending operations end as *not done* or *unknown*. Calls between two sessions
    ///   end as *not done*, unless they [wait](AtomixBuilder::wait_for_recovery).
    /// - Guards, such as that of a lock, are lost. The new session opens after the program has dropped them,
    ///   unless the client [ignores them](AtomixBuilder::recover_despite_guards). The log and the errors of
    ///   calls name such guards.
    /// - Streams end, unless the program has asked for `resubscribing()` ones. Views catch up. A candidate of
    ///   an election registers again, behind the others.
    /// - If another cluster runs at the addresses for five seconds, the client ends with
    ///   [`SessionEnd::ClusterReplaced`](crate::SessionEnd::ClusterReplaced).
    ///
    /// [`Atomix::states`] reports the progress.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), atomix::Error> {
    /// use atomix::{Atomix, ClientState};
    ///
    /// let atomix = Atomix::builder().recover().connect(["127.0.0.1:8701"]).await?;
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

    /// Connects only to servers that have this cluster name. For example, a staging client with a stale
    /// address then can't write to production. Give the servers their name before the clients. By default the
    /// client accepts any cluster.
    ///
    /// ```
    /// let builder = atomix::Atomix::builder().cluster_name("shop-production");
    /// ```
    pub fn cluster_name(mut self, name: impl Into<String>) -> Self {
        self.credentials = self.credentials.cluster_name(name);
        self
    }

    /// Sets a text that [operators see](crate::overview) with this client's sessions, beside the program,
    /// host and process id. Only the first 200 bytes are shown. The label gives no rights.
    ///
    /// ```
    /// let builder = atomix::Atomix::builder().label("invoices, shard 3");
    /// ```
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.options.label = label.into();
        self
    }

    /// Connects. Returns once the session is open.
    ///
    /// # Errors
    /// If the client reaches no server with a leader in time, an address is malformed, or the listed servers
    /// belong to different clusters.
    pub async fn connect<A>(self, servers: impl IntoAddresses<A>) -> Result<Atomix, Error> {
        let atomix = self.lazy(servers.into_addresses())?;
        atomix.client().await?;
        Ok(atomix)
    }

    /// Returns a client that connects when it is first used.
    pub(crate) fn lazy(mut self, servers: Vec<Address>) -> Result<Atomix, Error> {
        // An import sends all that any server accepts.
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
    /// Connects with TLS. The client needs a certificate or a [token](AtomixBuilder::token).
    #[cfg(feature = "tls")]
    pub fn tls(mut self, files: crate::tls::TlsFiles) -> Self {
        self.credentials = self.credentials.tls(files);
        self
    }

    /// Sets the access token that authenticates this client. Without TLS, the token is sent unencrypted.
    pub fn token(mut self, token: AccessToken) -> Self {
        self.credentials = self.credentials.token(token);
        self
    }
}

/// # Timeouts and limits
impl AtomixBuilder {
    /// Sets the session timeout, 5 seconds by default. The cluster may raise or lower it to its own limits.
    ///
    /// A shorter timeout frees the locks of a crashed process sooner. But a shorter pause then costs a live
    /// process its session.
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.options.session_timeout = timeout;
        self
    }

    /// Sets the timeout of [`AtomixBuilder::connect`], 10 seconds by default. Unless you set it, a client of a
    /// replica also waits until the replica's server is ready.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.options.connect_timeout = timeout;
        self.first_connection = FirstConnection::Timed;
        self
    }

    /// Sets the timeout of each operation, 30 seconds by default. After the timeout, a write ends as
    /// *unknown*, and a read as timed out. A write that is still queued in the client ends as *not done*.
    pub fn operation_timeout(mut self, timeout: Duration) -> Self {
        self.options.operation_timeout = Some(timeout);
        self
    }

    /// Limits the bytes of calls that are queued in the client under backpressure, to 1 GiB by default. Each
    /// call counts as its encoded arguments plus 256 bytes.
    ///
    /// Beyond the limit, calls fail with [`NotDone::Busy`](crate::NotDone::Busy). With a limit of zero, they
    /// fail as soon as 1,024 calls are in flight. The library's own requests, such as the release of a lock,
    /// are always queued.
    ///
    /// ```
    /// let builder = atomix::Atomix::builder().waiting_bytes(16 << 20);
    /// ```
    pub fn waiting_bytes(mut self, bytes: usize) -> Self {
        self.options.waiting_bytes = bytes;
        self
    }

    /// Sets the maximum size of a command or query that this client sends, from 1 MiB, the default, to 1,664
    /// KiB. The servers need the same setting. A longer one ends as
    /// [`NotDone::TooLarge`](crate::NotDone::TooLarge).
    ///
    /// ```
    /// let builder = atomix::Atomix::builder().command_bytes(1_536 << 10);
    /// ```
    pub fn command_bytes(mut self, bytes: usize) -> Self {
        self.options.command_bytes = bytes;
        self
    }
}

/// # Other ways to recover
impl AtomixBuilder {
    /// Prefer this to [`recover`](AtomixBuilder::recover) when calls should wait during a recovery instead of
    /// failing, as in a batch job. This setting includes `recover`.
    ///
    /// A call between two sessions waits for the next session, within the [operation
    /// timeout](AtomixBuilder::operation_timeout). Reads and writes keep their order. Calls that begin
    /// something in the session, such as a watch or a lock request, are sent after the reads and writes.
    ///
    /// A call that was still unsent when the session ended also waits. A command that was already sent ends
    /// as *unknown*.
    ///
    /// Locks still protect writes. A fenced command ends with its session, and so does each command that is
    /// made while the client holds a guard. If a lost guard delays the recovery for a second, all calls fail
    /// with an error that names the guard.
    ///
    /// ```
    /// let builder = atomix::Atomix::builder().wait_for_recovery();
    /// ```
    pub fn wait_for_recovery(mut self) -> Self {
        self.options.wait_for_recovery = true;
        self.recover()
    }

    /// Prefer this to [`recover`](AtomixBuilder::recover) when a task that keeps a lost guard, such as a long
    /// download, must not block the rest of a service. This setting includes `recover`, and the next session
    /// opens without waiting for the program to drop its guards.
    ///
    /// The guards are lost all the same. But the plain writes of their holder succeed again in the new
    /// session. So write through `fenced` handles where a lock must protect the data.
    ///
    /// ```
    /// let builder = atomix::Atomix::builder().recover_despite_guards();
    /// ```
    pub fn recover_despite_guards(mut self) -> Self {
        self.options.recover_despite_guards = true;
        self.recover()
    }
}

/// # Rare settings
impl AtomixBuilder {
    /// Sends reads to this server instead of the leader. Linearizable reads stay linearizable, because the server
    /// asks the leader for a read index. The leader still answers the reads that this server would delay, such as
    /// one behind a write in flight.
    pub fn read_from(mut self, server: impl Into<Address>) -> Self {
        self.options.read_from = Some(server.into());
        self
    }

    /// Sets the client's id across its sessions. By default it is random.
    pub fn client_id(mut self, client: ClientId) -> Self {
        self.options.client = Some(client);
        self
    }

    /// Reports the program, host, process id and version of `caller` instead of those of this process. Fields
    /// that `caller` leaves empty are not reported. The label comes from [`AtomixBuilder::label`].
    ///
    /// A gateway needs this setting, because an operator may stop the process that is listed as a lock's
    /// holder. By default, the clients of a [`Reception`](crate::guests::Reception) report no process.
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

    /// Replaces TCP with a custom transport.
    pub fn transport(mut self, transport: Arc<dyn Transport>) -> Self {
        self.credentials = self.credentials.over(transport);
        self
    }

    /// Replaces the operating system's clock and random numbers, for example in a simulation.
    pub fn host(mut self, host: Arc<dyn Host>) -> Self {
        self.options.host = host;
        self
    }
}

/// Checks a setting of the maximum command size.
pub(crate) fn check_command_bytes(bytes: usize) -> Result<(), Error> {
    if (COMMAND_BYTES_MIN..=COMMAND_BYTES_MAX).contains(&bytes) {
        return Ok(());
    }
    Err(Error::Settings(format!(
        "the maximum size of a command can't be {bytes} bytes: choose from {} MiB to {} KiB",
        COMMAND_BYTES_MIN >> 20,
        COMMAND_BYTES_MAX >> 10
    )))
}

impl fmt::Debug for AtomixBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AtomixBuilder").field("options", &self.options).finish_non_exhaustive()
    }
}

//! The settings of a replica.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use atomix_client::ClientOptions;
use atomix_protocol::{Address, MemberKind};
use atomix_resource::Registry;
use atomix_server::ServerOptions;
use atomix_storage::Storage;

use super::Replica;
use super::launch::{no_seeds, no_servers_to_join};
use crate::families::families;
use crate::{AccessToken, Credentials, Error, IntoAddresses, Limit};

/// Settings of a [`Replica`], and its start.
///
/// Begin with [`Replica::builder`], set a [`cluster_name`](Self::cluster_name) and a
/// [`data_dir`](Self::data_dir), and [`start`](Self::start) the replica from seeds. All other settings have
/// defaults.
///
/// | subject | main settings |
/// |---|---|
/// | [everyday settings](#everyday-settings) | [`advertise`](Self::advertise), [`registry`](Self::registry), [`limit`](Self::limit) |
/// | [security](#security) | `tls`, [`require_auth`](Self::require_auth) |
/// | [voters and standbys](#voters-and-standbys) | [`voters`](Self::voters), [`zone`](Self::zone), [`ephemeral_disk`](Self::ephemeral_disk) |
/// | [the replica's own client](#the-replicas-own-client) | [`session_timeout`](Self::session_timeout), [`label`](Self::label) |
/// | [timing](#timing) | [`heartbeat`](Self::heartbeat), [`election_timeout`](Self::election_timeout), [`lease_reads`](Self::lease_reads) |
#[must_use]
pub struct ReplicaBuilder {
    pub(super) server: ServerOptions,
    pub(super) client: ClientOptions,
    pub(super) data_dir: Option<PathBuf>,
    pub(super) segment_bytes: Option<u64>,
    pub(super) registry: Registry,
    pub(super) credentials: Credentials,
    pub(super) storage: Option<Box<dyn Storage>>,
}

/// # Everyday settings
impl ReplicaBuilder {
    pub(super) fn new(address: Address) -> Self {
        ReplicaBuilder {
            server: ServerOptions::new::<Address>(address, []),
            client: ClientOptions::new::<Address>([]),
            data_dir: None,
            segment_bytes: None,
            registry: families(),
            credentials: Credentials::new(),
            storage: None,
        }
    }

    /// Sets the name of the cluster. The replica then forms or joins only a cluster of this name, even if a
    /// stale seed leads to another cluster. Give each service and each environment its own name. The name
    /// guards against mistakes, and is no secret.
    ///
    /// A name has up to 128 ASCII letters, digits and `-_.:/`, and is case-insensitive. To name a running
    /// cluster, do a rolling restart that keeps the data directories.
    ///
    /// ```
    /// let builder = atomix::Replica::builder("10.0.0.7:8701").cluster_name("shop-production");
    /// ```
    pub fn cluster_name(mut self, name: impl Into<String>) -> Self {
        self.server.cluster_name = Some(name.into());
        self
    }

    /// Sets the directory for the log and the snapshots. The server creates a missing directory, and only one
    /// process at a time can use it.
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.data_dir = Some(path.into());
        self
    }

    /// Starts the server from seeds, which may be the same on each instance and at each start. A seed is the
    /// address of an instance, or a DNS name with the addresses of several, which the server looks up again every
    /// two seconds. A load balancer is no seed.
    ///
    /// The server forms the cluster, joins it, or returns to it. The leader chooses its role, and keeps the number
    /// of [voters](Self::voters). The replica's client [recovers](Self::recover). The call returns when the server
    /// has recovered its data and listens.
    ///
    /// A new cluster forms only when all seeds, and all servers that the seeds know of, have answered that
    /// they are empty. Two conditions rule out a second cluster. Before the first start, the seeds of any two
    /// instances must have a running instance in common. Afterwards, the seeds of each empty instance must
    /// name an instance that has data; [`expect_cluster`](Self::expect_cluster) guards against seeds that
    /// don't.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), atomix::Error> {
    /// use atomix::Replica;
    ///
    /// let builder = Replica::builder("10.0.0.7:8701").cluster_name("shop-production");
    /// let replica = builder.data_dir("data").start("shop.internal:8701").await?;
    /// replica.ready().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the settings don't fit together, the data directory can't be used, or the server can't listen at
    /// the address.
    pub async fn start<A>(mut self, seeds: impl IntoAddresses<A>) -> Result<Replica, Error> {
        self.server.seeds = seeds.into_addresses();
        if self.server.seeds.is_empty() {
            return Err(no_seeds());
        }
        Box::pin(self.recover().launch()).await
    }

    /// Sets the address at which other servers and clients reach this server, if that differs from the
    /// listening address. For example, a server behind a mapped port needs this, and so does one that listens
    /// at `0.0.0.0:8701`. Use the advertised address in seeds and other lists of servers.
    pub fn advertise(mut self, address: impl Into<Address>) -> Self {
        let listen = std::mem::replace(&mut self.server.address, address.into());
        self.server.listen.get_or_insert(listen);
        self
    }

    /// Registers your own kinds of resources, as in `.registry(|registry| registry.with::<Seats>())`. All
    /// servers of a cluster should have the same kinds.
    pub fn registry(mut self, add: impl FnOnce(Registry) -> Registry) -> Self {
        self.registry = add(self.registry);
        self
    }

    /// Sets a quota, or a limit for each client. All servers of a cluster should have the same limits.
    ///
    /// For a quota, use [`Limit::StateMemory`], which is the setting `max-state-memory`, and give the server
    /// three times as much memory. At the quota, the leader refuses writes that may add data. By default
    /// there is no quota.
    ///
    /// ```
    /// use atomix::{Limit, Replica};
    ///
    /// let builder = Replica::builder("10.0.0.7:8701").limit(Limit::StateMemory, 2 << 30); // 2 GiB
    /// ```
    pub fn limit(mut self, limit: Limit, max: u64) -> Self {
        self.server.limits.insert(limit, max);
        self
    }

    /// Keeps each [upgrade](crate::upgrade) open, so that a deployment can be rolled back. New features,
    /// kinds, operations and revisions stay off meanwhile. The hold begins when all voters and learners run
    /// the new release. If their settings differ, the longest hold applies. By default an upgrade finishes at
    /// once.
    pub fn hold_upgrades(mut self, hold: crate::upgrade::Hold) -> Self {
        self.server.hold_upgrades = Some(hold);
        self
    }
}

/// # Security
impl ReplicaBuilder {
    /// Uses TLS for all connections, with the certificate of a server. The replica's own client has all
    /// rights while the server is a member.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, files: crate::tls::TlsFiles) -> Self {
        self.credentials = self.credentials.tls(files);
        self
    }

    /// Sets the access token with which the server joins and the replica's own client connects. A cluster
    /// with permission rules and without TLS needs the token. With TLS, a server needs a token only to join
    /// at the address of a removed member.
    pub fn token(mut self, token: AccessToken) -> Self {
        self.credentials = self.credentials.token(token);
        self
    }

    /// Refuses to start if the server listens beyond loopback without TLS. By default the server only logs a
    /// warning. A custom transport must implement `Listener::is_exposed` to pass this check.
    pub fn require_auth(mut self) -> Self {
        self.server.require_auth = true;
        self
    }

    /// Sets a separate address for clients. By default, clients and servers connect to the same address.
    pub fn client_address(mut self, address: impl Into<Address>) -> Self {
        self.server.client_address = Some(address.into());
        self
    }

    /// Allows everything to the client with this name, whatever the rules are. Use it on all servers after
    /// the last operator has lost access.
    pub fn superuser(mut self, client: impl Into<String>) -> Self {
        self.server.superusers.push(client.into());
        self
    }
}

/// # Voters and standbys
impl ReplicaBuilder {
    /// Sets the number of voters of a cluster that [starts](Self::start) from seeds, from 1 to 7. The default
    /// is 3. If the members' settings differ, the highest number applies.
    pub fn voters(mut self, voters: usize) -> Self {
        self.server.voters = voters;
        self
    }

    /// Sets the failure domain of a replica that [starts](Self::start) from seeds, such as its rack or its
    /// availability zone. The leader spreads voters and standbys over the zones.
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.server.zone = zone.into();
        self
    }

    /// Declares that the data directory is lost when this replica stops, as in a container without a volume.
    /// The replica must [start](Self::start) from seeds. By default, the directory is assumed to be
    /// persistent.
    ///
    /// [`Replica::shutdown`] then leaves the cluster, so the remaining instances keep a majority, down to a single
    /// one. The last member [waits](Self::hand_over_timeout) for a successor, because the data ends with it.
    ///
    /// ```
    /// let builder = atomix::Replica::builder("10.0.0.7:8701").data_dir("/tmp/data").ephemeral_disk(true);
    /// ```
    pub fn ephemeral_disk(mut self, is_ephemeral: bool) -> Self {
        self.server.has_ephemeral_disk = is_ephemeral;
        self
    }

    /// Forbids a replica that [starts](Self::start) from seeds to form a new cluster. Set this after the
    /// cluster's first start. Otherwise a second, empty cluster can form, for example while a DNS name lists
    /// only new instances.
    pub fn expect_cluster(mut self) -> Self {
        self.server.expects_cluster = true;
        self
    }

    /// Sets how many members without a vote keep a copy of the data, in a cluster that [starts](Self::start) from
    /// seeds. The default is 2, and the leader's setting counts. With 64, all members have a copy, as
    /// [local reads](Replica::local_reader) need.
    pub fn standbys(mut self, standbys: usize) -> Self {
        self.server.standbys = standbys;
        self
    }

    /// Sets the time after which a standby replaces a voter that does not answer, in a cluster that
    /// [starts](Self::start) from seeds. The default is 30 seconds, and the leader's setting counts.
    ///
    /// The standby must have answered for a fifth of this time, by default 6 seconds. A member without a vote
    /// is removed after a silence of ten times this time, by default 5 minutes.
    pub fn replace_after(mut self, time: Duration) -> Self {
        self.server.replace_after = time;
        self
    }

    /// Sets how long [`Replica::shutdown`] waits for another member to take over this replica's vote. The
    /// default is 20 seconds. Choose more time than a new instance needs to copy the data.
    pub fn hand_over_timeout(mut self, timeout: Duration) -> Self {
        self.server.hand_over_timeout = timeout;
        self
    }
}

/// # The replica's own client
impl ReplicaBuilder {
    /// Sets the [session timeout](crate::AtomixBuilder::session_timeout) of this replica's own client, 5
    /// seconds by default.
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.client.session_timeout = timeout;
        self
    }

    /// Sets the [label](crate::AtomixBuilder::label) of this replica's own client.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.client.label = label.into();
        self
    }

    /// Set this when calls should wait during a recovery instead of failing. See
    /// [`AtomixBuilder::wait_for_recovery`](crate::AtomixBuilder::wait_for_recovery).
    pub fn wait_for_recovery(mut self) -> Self {
        self.client.wait_for_recovery = true;
        self.recover()
    }

    /// Set this when a task that keeps a lost guard must not delay the next session. Writes under a lock then
    /// need fencing: see
    /// [`AtomixBuilder::recover_despite_guards`](crate::AtomixBuilder::recover_despite_guards).
    pub fn recover_despite_guards(mut self) -> Self {
        self.client.recover_despite_guards = true;
        self.recover()
    }

    /// Limits the bytes of calls that are queued in the replica's own client. See
    /// [`AtomixBuilder::waiting_bytes`](crate::AtomixBuilder::waiting_bytes).
    pub fn waiting_bytes(mut self, bytes: usize) -> Self {
        self.client.waiting_bytes = bytes;
        self
    }
}

/// # Members with fixed roles
impl ReplicaBuilder {
    /// Prefer this to [`start`](Self::start) only when an operator, and not the leader, should choose the
    /// voters. Starts the server as one of a fixed list, in which no failed voter is replaced automatically.
    ///
    /// At the first start, the listed servers form a cluster together. Later starts use the stored
    /// configuration. The call returns when the server has recovered its data and listens.
    ///
    /// # Errors
    /// If the settings don't fit together, the data directory can't be used, or the server can't listen at
    /// the address.
    pub async fn bootstrap<A>(mut self, servers: impl IntoAddresses<A>) -> Result<Replica, Error> {
        self.server.bootstrap = servers.into_addresses();
        Box::pin(self.launch()).await
    }

    /// Prefer this to [`start`](Self::start) only to add a member with a fixed role, as to a cluster from
    /// [`bootstrap`](Self::bootstrap). `servers` are addresses of any members of that cluster.
    ///
    /// The server is a learner until it has caught up, and then becomes a voter. [`Replica::status`] shows
    /// the progress. [`Replica::ready`] waits for both steps, unless the cluster already has the maximum
    /// number of voters.
    ///
    /// A server whose data directory was emptied also returns with `join`, and replaces its former entry in
    /// the list of members. A server that is already a member keeps its role, and only compares the
    /// addresses.
    ///
    /// A server that was stopped before it got its role requests the role again, but only if its log proves
    /// that it never had the role. Otherwise an operator may have taken the role away, so the server does not
    /// ask, and [`Replica::status`] reports that.
    ///
    /// The call returns when the server has recovered and listens.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), atomix::Error> {
    /// use atomix::Replica;
    ///
    /// let replica = Replica::builder("127.0.0.1:8704")
    ///     .data_dir("data/4")
    ///     .join(["127.0.0.1:8701", "127.0.0.1:8702"])
    ///     .await?;
    /// replica.ready().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the settings don't fit together, the data directory can't be used, or the server can't listen at
    /// the address.
    pub async fn join<A>(mut self, servers: impl IntoAddresses<A>) -> Result<Replica, Error> {
        self.server.join = servers.into_addresses();
        if self.server.join.is_empty() {
            return Err(no_servers_to_join());
        }
        Box::pin(self.launch()).await
    }

    /// Sets the role that the server requests in a cluster that it [joins](ReplicaBuilder::join). The default
    /// is a voter. A [learner](MemberKind::Learner) holds the state and has no vote. A
    /// [reserve](MemberKind::Reserve) holds no state. With [leaving](MemberKind::Leaving), the server refuses
    /// to start.
    pub fn member_kind(mut self, kind: MemberKind) -> Self {
        self.server.kind = kind;
        self
    }

    /// Sets the server's priority in a cluster that it [joins](ReplicaBuilder::join). Servers with a greater
    /// priority are preferred as leader.
    pub fn priority(mut self, priority: u8) -> Self {
        self.server.priority = priority;
        self
    }

    /// Only needed with [`bootstrap`](Self::bootstrap) or [`join`](Self::join), because
    /// [`start`](Self::start) includes it. Lets the replica's own client open a new session when the last one
    /// has ended: see [`AtomixBuilder::recover`](crate::AtomixBuilder::recover).
    pub fn recover(mut self) -> Self {
        self.client.recover = true;
        self
    }
}

impl fmt::Debug for ReplicaBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplicaBuilder")
            .field("server", &self.server)
            .field("client", &self.client)
            .field("data_dir", &self.data_dir)
            .finish_non_exhaustive()
    }
}

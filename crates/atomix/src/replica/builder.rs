//! The builder that configures and starts a replica. Less common settings are in the `tuning` module.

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

/// Configures and starts a [`Replica`].
///
/// Create a builder with [`Replica::builder`], set a [`cluster_name`](Self::cluster_name) and a
/// [`data_dir`](Self::data_dir), and then call [`start`](Self::start) with the seeds. All other settings have
/// defaults.
///
/// | Section | Main settings |
/// |---|---|
/// | [Common settings](#common-settings) | [`advertise`](Self::advertise), [`registry`](Self::registry), [`limit`](Self::limit) |
/// | [Security](#security) | `tls`, [`insecure`](Self::insecure) |
/// | [Voters and standbys](#voters-and-standbys) | [`voters`](Self::voters), [`zone`](Self::zone), [`ephemeral_disk`](Self::ephemeral_disk) |
/// | [The replica's own client](#the-replicas-own-client) | [`session_timeout`](Self::session_timeout), [`label`](Self::label) |
/// | [Timing](#timing) | [`heartbeat`](Self::heartbeat), [`election_timeout`](Self::election_timeout), [`lease_reads`](Self::lease_reads) |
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

/// # Common settings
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

    /// Sets the cluster's name, so that the replica only forms or joins a cluster with that name.
    ///
    /// This prevents a stale seed from leading the replica into the wrong cluster. You should use a different
    /// name for each service and each environment. The name only guards against mistakes, and isn't a secret.
    ///
    /// A name is case-insensitive and consists of up to 128 ASCII letters, digits and characters from
    /// `-_.:/`. To name a cluster that is already running, do a rolling restart that keeps the data
    /// directories.
    ///
    /// To rename a cluster without downtime, remove the name from the clients, remove it from the servers in
    /// one rolling restart, and set the new name in a second one.
    ///
    /// ```
    /// let builder = atomix::Replica::builder("10.0.0.7:8701").cluster_name("shop-production");
    /// ```
    pub fn cluster_name(mut self, name: impl Into<String>) -> Self {
        self.server.cluster_name = Some(name.into());
        self
    }

    /// Sets the directory in which the server stores its log and snapshots.
    ///
    /// The server creates the directory if it doesn't exist. Only one process can use a data directory at a
    /// time. If the directory is on a tmpfs or ramfs, a server on a network address refuses to form a new
    /// cluster, unless you declare an [ephemeral disk](Self::ephemeral_disk).
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.data_dir = Some(path.into());
        self
    }

    /// Starts the server, which uses the seeds to form a new cluster, join an existing one or rejoin its own.
    ///
    /// A seed is either the address of an instance or a DNS name that resolves to several instances. The
    /// server resolves DNS names again every two seconds. You can use the same seeds on every instance and
    /// for every start, but you must not use a load balancer as a seed.
    ///
    /// This method returns once the server has loaded its data and is listening. Call [`Replica::ready`] to
    /// wait until it can serve requests. The leader chooses the server's role and maintains the configured
    /// number of [voters](Self::voters).
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), atomix::Error> {
    /// use atomix::Replica;
    ///
    /// let builder = Replica::builder("127.0.0.1:8701").cluster_name("shop-dev").data_dir("data");
    /// let replica = builder.start("127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703").await?;
    /// replica.ready().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Forming a new cluster
    ///
    /// A new cluster forms only after every seed, and every server that the seeds know of, has confirmed that
    /// it has no data. There must also be at least as many servers as [voters](Self::voters). To rule out a
    /// second cluster forming by accident, your seeds must meet two conditions:
    ///
    /// - Before the cluster's first start, the seed lists of any two instances must have an instance in
    ///   common that keeps running while the cluster forms.
    /// - After that, the seeds of every instance without data must include an instance that has data. Use
    ///   [`expect_cluster`](Self::expect_cluster) as a safeguard in case they don't.
    ///
    /// # Errors
    /// Fails if the settings conflict, if the data directory can't be used, or if the server can't listen on
    /// its address.
    pub async fn start<A>(mut self, seeds: impl IntoAddresses<A>) -> Result<Replica, Error> {
        self.server.seeds = seeds.into_addresses();
        if self.server.seeds.is_empty() {
            return Err(no_seeds());
        }
        Box::pin(self.launch()).await
    }

    /// Sets the address at which other servers and clients reach this server, if it differs from the
    /// listening address.
    ///
    /// You need this if the server is behind a mapped port, or if it listens on a wildcard address such as
    /// `0.0.0.0:8701`. Use the advertised address in seeds and in any other list of servers.
    pub fn advertise(mut self, address: impl Into<Address>) -> Self {
        let listen = std::mem::replace(&mut self.server.address, address.into());
        self.server.listen.get_or_insert(listen);
        self
    }

    /// Registers custom resource types, as in `.registry(|registry| registry.with::<Seats>())`.
    ///
    /// You should register the same types on every server in the cluster.
    pub fn registry(mut self, add: impl FnOnce(Registry) -> Registry) -> Self {
        self.registry = add(self.registry);
        self
    }

    /// Sets a quota or a per-client limit. You should set the same limits on every server in the cluster.
    ///
    /// The memory quota, [`Limit::StateMemory`], defaults to a third of the memory that this process may use.
    /// You should lower it if your application needs much of that memory itself. Once the quota is reached,
    /// the leader rejects writes that could add data.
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

    /// Delays finishing each [upgrade](crate::upgrade), so that you have time to roll back a deployment. This
    /// delay is called an *upgrade hold*.
    ///
    /// During the hold, new features, resource types, operations and code revisions remain disabled. The hold
    /// starts once all voters and standbys run the new version. If the servers have different settings, the
    /// longest hold applies.
    ///
    /// By default, there is no hold, and an upgrade finishes as soon as all voters and standbys run the new
    /// version.
    pub fn hold_upgrades(mut self, hold: crate::upgrade::Hold) -> Self {
        self.server.hold_upgrades = Some(hold);
        self
    }
}

/// # Security
impl ReplicaBuilder {
    /// Enables TLS for all connections. `files` must contain either the CA's key, with which the server
    /// issues its own certificate, or a server certificate.
    ///
    /// A server needs TLS to listen on a non-loopback address, unless it is [`insecure`](Self::insecure).
    ///
    /// The replica's own client has all permissions for as long as the server is a cluster member.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, files: crate::tls::TlsFiles) -> Self {
        self.credentials = self.credentials.tls(files);
        self
    }

    /// Sets the access token that the server uses to join the cluster, and that the replica's own client uses
    /// to connect.
    ///
    /// A token is required if the cluster has ACL rules but doesn't use TLS. A server with its own
    /// certificate file needs a token only to join at the address of a member that was removed.
    pub fn token(mut self, token: AccessToken) -> Self {
        self.credentials = self.credentials.token(token);
        self
    }

    /// Allows the server to listen on a non-loopback address without TLS. By default, it refuses to start.
    ///
    /// **Any process that can reach the server can then read, change and delete all data.** You should use
    /// this only if something else protects the network, such as a service mesh.
    ///
    /// ```
    /// let builder = atomix::Replica::builder("10.0.0.7:8701").insecure();
    /// ```
    pub fn insecure(mut self) -> Self {
        self.server.insecure = true;
        self
    }

    /// Makes the server refuse to start if it is also configured as [`insecure`](Self::insecure), or if its
    /// custom transport doesn't implement `Listener::is_exposed`.
    pub fn require_auth(mut self) -> Self {
        self.server.require_auth = true;
        self
    }

    /// Sets the address that the cluster gives to clients for reaching this server. By default, clients and
    /// servers connect to the same address.
    ///
    /// The server doesn't open a second listener, so this address must lead to the one that it listens on.
    pub fn client_address(mut self, address: impl Into<Address>) -> Self {
        self.server.client_address = Some(address.into());
        self
    }

    /// Gives the named client all permissions, regardless of the ACL rules.
    ///
    /// If every operator has been locked out of the cluster, set this on all servers to regain access.
    pub fn superuser(mut self, client: impl Into<String>) -> Self {
        self.server.superusers.push(client.into());
        self
    }
}

/// # Voters and standbys
impl ReplicaBuilder {
    /// Sets how many voters the leader maintains, from 1 to 7. The default is 3.
    ///
    /// This setting applies to a cluster that [starts](Self::start) from seeds. If the members have different
    /// settings, the highest number applies.
    pub fn voters(mut self, voters: usize) -> Self {
        self.server.voters = voters;
        self
    }

    /// Sets the replica's failure domain, such as its rack or availability zone.
    ///
    /// The leader spreads the voters and standbys across zones. This setting applies to a replica that
    /// [starts](Self::start) from seeds.
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.server.zone = zone.into();
        self
    }

    /// Declares whether the data directory is lost when this replica stops, as in a container without a
    /// volume.
    ///
    /// By default, the directory is assumed to be persistent. A replica with an ephemeral disk must
    /// [start](Self::start) from seeds.
    ///
    /// With an ephemeral disk, [`Replica::shutdown`] also removes the server from the cluster. As long as
    /// instances shut down gracefully, the remaining ones therefore keep their quorum, even if you scale down
    /// to a single one. The last member [waits](Self::hand_over_timeout) for a successor before it stops,
    /// because the data would otherwise be lost.
    ///
    /// The replica doesn't join a cluster whose members all have persistent disks, unless you also set
    /// [`mixed_disks`](Self::mixed_disks).
    ///
    /// ```
    /// let builder = atomix::Replica::builder("10.0.0.7:8701").data_dir("/tmp/data").ephemeral_disk(true);
    /// ```
    pub fn ephemeral_disk(mut self, is_ephemeral: bool) -> Self {
        self.server.has_ephemeral_disk = is_ephemeral;
        self
    }

    /// Sets whether a replica with an [ephemeral disk](Self::ephemeral_disk) may join a cluster whose members
    /// all have persistent disks.
    ///
    /// Set this if the existing servers will keep running. **Replacing them with ephemeral ones in an ordinary
    /// rollout loses the majority**, so follow `docs/operations/membership.md#switch-to-ephemeral-disks` for
    /// that.
    ///
    /// ```
    /// let builder = atomix::Replica::builder("10.0.0.7:8701").ephemeral_disk(true).mixed_disks(true);
    /// ```
    pub fn mixed_disks(mut self, is_allowed: bool) -> Self {
        self.server.mixed_disks = is_allowed;
        self
    }

    /// Names the directory in which a custom storage keeps its files, so that the server can check it.
    #[doc(hidden)]
    pub fn storage_dir(mut self, path: PathBuf) -> Self {
        self.server.data_dir = Some(path);
        self
    }

    /// Prevents the replica from forming a new cluster when you [start](Self::start) it with a list of seeds.
    ///
    /// You should set this once the cluster has started for the first time. Otherwise, a second, empty
    /// cluster could form, for example while a DNS name resolves only to new instances.
    pub fn expect_cluster(mut self) -> Self {
        self.server.expects_cluster = true;
        self
    }

    /// Sets the number of standbys, which are members that keep a copy of the data but don't vote. The
    /// default is 2.
    ///
    /// This setting applies to a cluster that [starts](Self::start) from seeds, and only the leader's value
    /// is used. If you use [local reads](Replica::local_reader), set it to 64, the maximum cluster size, so
    /// that every member has a copy.
    pub fn standbys(mut self, standbys: usize) -> Self {
        self.server.standbys = standbys;
        self
    }

    /// Sets how long a voter can be unresponsive before a standby replaces it. The default is 30 seconds.
    ///
    /// This setting applies to a cluster that [starts](Self::start) from seeds, and only the leader's value
    /// is used. It must not be shorter than the maximum [election timeout](Self::election_timeout). It also
    /// determines these periods:
    ///
    /// - A standby can replace an unresponsive voter only after the standby has been responding for a fifth
    ///   of this time, which is 6 seconds by default.
    /// - If a new server joins while the voter is unresponsive, as in a deployment, the leader waits only a
    ///   fifth of this time for the voter.
    /// - A non-voting member is removed after it has been unresponsive for ten times as long, which is 5
    ///   minutes by default.
    pub fn replace_after(mut self, time: Duration) -> Self {
        self.server.replace_after = time;
        self
    }

    /// Sets how long, at most, [`Replica::shutdown`] and [`Replica::leave`] wait for another member to take
    /// over as a voter. The default is 20 seconds.
    ///
    /// This setting applies to a replica that [starts](Self::start) from seeds. You should allow more time
    /// than a new instance needs to copy the data.
    pub fn hand_over_timeout(mut self, timeout: Duration) -> Self {
        self.server.hand_over_timeout = timeout;
        self
    }
}

/// # The replica's own client
impl ReplicaBuilder {
    /// Sets the [session timeout](crate::AtomixBuilder::session_timeout) of the replica's own client. The
    /// default is 5 seconds.
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.client.session_timeout = timeout;
        self
    }

    /// Sets the [label](crate::AtomixBuilder::label) of this replica's own client.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.client.label = label.into();
        self
    }

    /// Makes the replica's own client wait for session recovery instead of failing its calls.
    ///
    /// See [`AtomixBuilder::wait_for_recovery`](crate::AtomixBuilder::wait_for_recovery) for details.
    pub fn wait_for_recovery(mut self) -> Self {
        self.client.wait_for_recovery = true;
        self.recover()
    }

    /// Makes the replica's own client open a new session without waiting for you to drop lost guards.
    ///
    /// You must then fence any writes that a lock protects. See
    /// [`AtomixBuilder::recover_despite_guards`](crate::AtomixBuilder::recover_despite_guards) for details.
    pub fn recover_despite_guards(mut self) -> Self {
        self.client.recover_despite_guards = true;
        self.recover()
    }

    /// Limits the total size of the calls that can be queued in the replica's own client.
    ///
    /// See [`AtomixBuilder::waiting_bytes`](crate::AtomixBuilder::waiting_bytes) for details.
    pub fn waiting_bytes(mut self, bytes: usize) -> Self {
        self.client.waiting_bytes = bytes;
        self
    }
}

/// # Members with fixed roles
impl ReplicaBuilder {
    /// Starts the server as one of a fixed list of voters.
    ///
    /// Most applications should use [`start`](Self::start) instead. Use this method only if you want an
    /// operator to choose the voters, because failed voters aren't replaced automatically.
    ///
    /// On their first start, the listed servers form a cluster together. On later starts, each server uses
    /// the configuration that it stored. This method returns once the server has loaded its data and is
    /// listening.
    ///
    /// # Errors
    /// Fails if the settings conflict, if the data directory can't be used, or if the server can't listen on
    /// its address.
    pub async fn bootstrap<A>(mut self, servers: impl IntoAddresses<A>) -> Result<Replica, Error> {
        self.server.bootstrap = servers.into_addresses();
        Box::pin(self.launch()).await
    }

    /// Starts the server and adds it to an existing cluster as a member with a fixed role.
    ///
    /// Most applications should use [`start`](Self::start) instead. Use this method only if an operator
    /// assigns the roles, as in a cluster that was created with [`bootstrap`](Self::bootstrap). `servers` can
    /// be the addresses of any members of that cluster.
    ///
    /// This method returns once the server has loaded its data and is listening. The server joins as a
    /// standby (a *learner*), and by default becomes a voter once it has caught up. You can follow the
    /// progress with [`Replica::status`]. [`Replica::ready`] waits for both steps, unless the cluster already
    /// has the maximum number of voters.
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
    /// # Joining again
    ///
    /// You can also call this method for a server that joined before:
    ///
    /// - If the server is still a member, it keeps its role and only compares the addresses.
    /// - If its data directory was emptied, the server replaces its old entry in the member list.
    /// - If the server was stopped before it got its role, it requests the role again, provided that its log
    ///   proves that it never had the role. Without that proof, an operator may have demoted the server on
    ///   purpose, so the server doesn't ask again, and [`Replica::status`] reports this.
    ///
    /// # Errors
    /// Fails if the settings conflict, if the data directory can't be used, or if the server can't listen on
    /// its address.
    pub async fn join<A>(mut self, servers: impl IntoAddresses<A>) -> Result<Replica, Error> {
        self.server.join = servers.into_addresses();
        if self.server.join.is_empty() {
            return Err(no_servers_to_join());
        }
        Box::pin(self.launch()).await
    }

    /// Sets the role that the server requests when it [joins](ReplicaBuilder::join) a cluster. The default is
    /// voter.
    ///
    /// A [standby](MemberKind::Learner) keeps a copy of the state but doesn't vote. A
    /// [reserve member](MemberKind::Reserve) has neither a copy nor a vote. If you request
    /// [`Leaving`](MemberKind::Leaving), the server refuses to start.
    pub fn member_kind(mut self, kind: MemberKind) -> Self {
        self.server.kind = kind;
        self
    }

    /// Sets the server's priority when it [joins](ReplicaBuilder::join) a cluster. Servers with a higher
    /// priority are preferred as the leader.
    pub fn priority(mut self, priority: u8) -> Self {
        self.server.priority = priority;
        self
    }

    /// Makes the replica's own client open a new session automatically when its session is lost.
    ///
    /// This is the default. See [`AtomixBuilder::recover`](crate::AtomixBuilder::recover) for details.
    pub fn recover(mut self) -> Self {
        self.client.recover = true;
        self
    }

    /// Makes the replica's own client [end with its session](crate::AtomixBuilder::end_with_session).
    pub fn end_with_session(mut self) -> Self {
        self.client.recover = false;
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

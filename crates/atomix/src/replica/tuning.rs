//! Replica settings that few applications need: timeouts, sizes, and a custom storage, transport or clock.

use std::sync::Arc;
use std::time::Duration;

use atomix_storage::Storage;
use atomix_transport::Transport;

use super::ReplicaBuilder;
use crate::Host;

/// # Timing
impl ReplicaBuilder {
    /// Sets the interval between the leader's heartbeats. The default is 50 ms.
    pub fn heartbeat(mut self, heartbeat: Duration) -> Self {
        self.server.heartbeat = heartbeat;
        self
    }

    /// Sets the minimum and maximum election timeouts. The defaults are 300 ms and 600 ms.
    ///
    /// Longer timeouts tolerate more latency, but make failover slower.
    pub fn election_timeout(mut self, shortest: Duration, longest: Duration) -> Self {
        self.server.election_timeout = (shortest, longest);
        self
    }

    /// Enables lease reads. While this server is the leader and holds a lease, it serves linearizable reads
    /// without contacting a quorum.
    ///
    /// By default, there is no lease, so a quorum must confirm every read, and the correctness of reads
    /// doesn't depend on clocks.
    ///
    /// With a lease, a quorum promises at each heartbeat not to elect another leader for the duration of
    /// `lease`. If the leader fails, the next election has to wait until those promises expire. `lease` must
    /// not exceed the minimum election timeout of any server.
    ///
    /// Reads remain linearizable as long as no machine's clock runs more than 5% faster or slower than real
    /// time. You must not use a lease on virtual machines that can be paused or migrated, because a paused
    /// machine's clock stops. After resuming, a former leader could serve stale data until its lease expires.
    pub fn lease_reads(mut self, lease: Duration) -> Self {
        self.server.lease = lease;
        self
    }

    /// Sets the maximum session timeout that clients can get from this server.
    ///
    /// This setting also matters after a restore, or if you reset all servers to an older copy of their data.
    /// A client might still rely on a lock that the data doesn't record, so the cluster waits for 30 seconds
    /// before it hands out any lock. If you set a maximum below 24 hours, it waits for that long instead.
    #[doc(alias = "max_session_timeout")]
    pub fn longest_session_timeout(mut self, longest: Duration) -> Self {
        self.server.session_timeouts.1 = longest;
        self
    }

    /// Sets the minimum and maximum session timeouts that clients can get from this server. The defaults are
    /// 200 ms and 24 hours.
    ///
    /// To change only the maximum, use [`longest_session_timeout`](Self::longest_session_timeout).
    pub fn session_timeouts(mut self, shortest: Duration, longest: Duration) -> Self {
        self.server.session_timeouts = (shortest, longest);
        self
    }

    /// Sets the maximum session timeout for clients that have read-only access under the ACL rules. The
    /// default is 5 seconds.
    ///
    /// This limits how long an unresponsive read-only client can delay writers to topics and groups.
    pub fn reader_session_timeout(mut self, longest: Duration) -> Self {
        self.server.reader_session_timeout = longest;
        self
    }

    /// Sets how long a resource's command, query or timer can run before it is considered hung. The default
    /// is 10 seconds.
    ///
    /// A slow call that finishes within this time delays other requests, but doesn't trigger an election or
    /// expire any sessions.
    ///
    /// When a call hangs, the server steps down if it is the leader, and reports that it isn't ready until
    /// the call returns. If the hung call is a query, its client gets an error.
    pub fn resource_timeout(mut self, timeout: Duration) -> Self {
        self.server.resource_timeout = timeout;
        self
    }

    /// Sets the minimum interval between the checks that compare all members' copies of the resources. The
    /// default is one minute.
    ///
    /// Pass zero to disable the checks. Only the leader's setting is used.
    ///
    /// If the copies have diverged, [`Atomix::doctor`](crate::Atomix::doctor) reports the difference and
    /// explains how to repair it. The servers never replace a copy automatically.
    pub fn compare_interval(mut self, interval: Duration) -> Self {
        self.server.compare_interval = interval;
        self
    }
}

/// # Sizes and threads
impl ReplicaBuilder {
    /// Sets the maximum size of a command or query that this server accepts and that its own client sends.
    ///
    /// The size must be between 1 MiB, which is the default, and 1,664 KiB. You should use the same value on
    /// all servers, because the current leader's setting applies. To raise the limit for other clients, use
    /// [`AtomixBuilder::command_bytes`](crate::AtomixBuilder::command_bytes).
    pub fn command_bytes(mut self, bytes: usize) -> Self {
        self.server.command_bytes = bytes;
        self.client.command_bytes = bytes;
        self
    }

    /// Limits the number and total size of the events that a session can leave unacknowledged. A session that
    /// exceeds the limit expires.
    ///
    /// The default is 10,000 events and 16 MiB. Values below 5,000 events or 8 MiB are raised to those
    /// minimums.
    ///
    /// The server allows another 13,884 events and 28 MiB on top of your limit, so that a slow watcher loses
    /// only its stream and not its whole session.
    pub fn outbox(mut self, events: u64, bytes: u64) -> Self {
        self.server.outbox = (events, bytes);
        self
    }

    /// Sets how large the log can grow before the server takes a snapshot. The default is 64 MiB.
    ///
    /// If the previous snapshot is larger than this, the server waits until the log has outgrown that
    /// snapshot.
    pub fn snapshot_log_bytes(mut self, bytes: u64) -> Self {
        self.server.snapshot_log_bytes = bytes;
        self
    }

    /// Sets how many bytes of the log the server keeps after it takes a snapshot.
    ///
    /// A follower that lags further behind than this receives the snapshot instead of log entries. By
    /// default, the server keeps 16 MiB on disk and up to 64 MiB in memory.
    pub fn log_tail_bytes(mut self, bytes: u64) -> Self {
        self.server.log_tail_bytes = Some(bytes);
        self
    }

    /// Sets the size of the log's segment files. The default is 64 MiB.
    ///
    /// This setting has no effect on a custom [`storage`](Self::storage).
    pub fn segment_bytes(mut self, bytes: u64) -> Self {
        self.segment_bytes = Some(bytes);
        self
    }

    /// Sets the number of threads that handle I/O and encryption for this replica's incoming connections.
    ///
    /// With zero threads, the consensus thread does this work itself. The default is half the number of
    /// cores, up to eight. On machines with fewer than four cores, the default is zero.
    pub fn socket_threads(mut self, threads: usize) -> Self {
        self.server.socket_threads = Some(threads);
        self
    }
}

/// # Custom storage, transport and clock
impl ReplicaBuilder {
    /// Makes the server use a custom storage instead of a data directory.
    ///
    /// You must set either a storage or a [`data_dir`](Self::data_dir), but not both.
    pub fn storage(mut self, storage: Box<dyn Storage>) -> Self {
        self.storage = Some(storage);
        self
    }

    /// Makes the server and its own client use a custom transport instead of TCP.
    ///
    /// This example wraps the in-memory network to count connection attempts, and also replaces the storage.
    /// It needs the `async-trait`, `atomix-storage` and `atomix-transport` crates.
    ///
    /// ```rust
    /// use std::sync::Arc;
    /// use std::sync::atomic::{AtomicUsize, Ordering};
    ///
    /// use async_trait::async_trait;
    /// use atomix::Cluster;
    /// use atomix_storage::MemoryStorage;
    /// use atomix_transport::{Connection, Listener, MemoryNetwork, Transport, TransportError};
    ///
    /// struct Counting {
    ///     inner: MemoryNetwork,
    ///     attempts: AtomicUsize,
    /// }
    ///
    /// #[async_trait]
    /// impl Transport for Counting {
    ///     async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
    ///         self.attempts.fetch_add(1, Ordering::Relaxed);
    ///         self.inner.connect(address).await
    ///     }
    ///
    ///     async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
    ///         self.inner.listen(address).await
    ///     }
    ///
    ///     // A wrapper should forward the optional methods too.
    ///     fn suits_any_runtime(&self) -> bool {
    ///         self.inner.suits_any_runtime()
    ///     }
    /// }
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let transport = Arc::new(Counting { inner: MemoryNetwork::new(), attempts: AtomicUsize::new(0) });
    ///     let cluster = Cluster::dev(3)
    ///         .transport(transport.clone())
    ///         .configure(|_, server| server.storage(Box::new(MemoryStorage::new())))
    ///         .await?;
    ///
    ///     let visits = cluster.client().await?.long("/visits").await?;
    ///     assert_eq!(visits.increment_and_get().await?, 1);
    ///     assert!(transport.attempts.load(Ordering::Relaxed) > 0);
    ///
    ///     cluster.shutdown().await?;
    ///     Ok(())
    /// }
    /// ```
    pub fn transport(mut self, transport: Arc<dyn Transport>) -> Self {
        self.credentials = self.credentials.over(transport);
        self
    }

    /// Sets a custom source of time, random numbers and threads for the replica, for example in a simulation.
    /// The default is the operating system.
    ///
    /// Unless the host implements `spawn_thread`, the server runs on your tokio runtime instead of on its own
    /// threads.
    pub fn host(mut self, host: Arc<dyn Host>) -> Self {
        self.client.host = host.clone();
        self.server_host(host)
    }

    /// Sets the host for the server only, without affecting the replica's own client.
    pub(crate) fn server_host(mut self, host: Arc<dyn Host>) -> Self {
        self.server.host = host;
        self
    }

    /// Returns the name of a setting that this builder has set but that only [`Cluster`](crate::Cluster) is
    /// allowed to set, if there is one.
    pub(crate) fn setting_of_cluster(&self) -> Option<&'static str> {
        let transport = self.credentials.has_custom_transport().then_some("transport");
        transport.or(self.data_dir.as_ref().map(|_| "data_dir"))
    }

    pub(crate) fn has_storage(&self) -> bool {
        self.storage.is_some()
    }
}

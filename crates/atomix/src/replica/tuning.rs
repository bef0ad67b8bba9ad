//! The settings of a replica that few programs change: timeouts, sizes, and a custom disk, network or clock.

use std::sync::Arc;
use std::time::Duration;

use atomix_storage::Storage;
use atomix_transport::Transport;

use super::ReplicaBuilder;
use crate::Host;

/// # Timing
impl ReplicaBuilder {
    /// Sets the interval between a leader's heartbeats, 50 ms by default.
    pub fn heartbeat(mut self, heartbeat: Duration) -> Self {
        self.server.heartbeat = heartbeat;
        self
    }

    /// Sets the minimum and the maximum election timeout, 300 and 600 ms by default. Longer timeouts tolerate
    /// more latency, but make a failover slower.
    pub fn election_timeout(mut self, shortest: Duration, longest: Duration) -> Self {
        self.server.election_timeout = (shortest, longest);
        self
    }

    /// Lets the server answer linearizable reads under a lease, while it leads. Without a lease, which is the
    /// default, a majority must confirm each read.
    ///
    /// With each heartbeat, a majority promises for the time `lease` not to elect another leader. `lease` is
    /// at most the minimum election timeout of every server. If a leader is lost, the next election waits
    /// until these promises have passed.
    ///
    /// Reads stay linearizable if no machine's clock runs more than 5 % faster or slower than real time.
    /// Without a lease, they depend on no clock.
    ///
    /// Set no lease on virtual machines that their host can pause or migrate, because the clock of a paused
    /// machine stands still. A leader that resumes could answer with stale data until its lease expires.
    pub fn lease_reads(mut self, lease: Duration) -> Self {
        self.server.lease = lease;
        self
    }

    /// Sets the maximum session timeout that the server grants to clients.
    ///
    /// If all servers are put back to an older copy of their data, they grant no lock for this time, because
    /// a client may still rely on a lock that it got after the copy was made. Without this setting, the
    /// servers know only the timeouts of the sessions in the copy.
    #[doc(alias = "max_session_timeout")]
    pub fn longest_session_timeout(mut self, longest: Duration) -> Self {
        self.server.session_timeouts.1 = longest;
        self
    }

    /// Prefer this to [`longest_session_timeout`](Self::longest_session_timeout) when the minimum must change
    /// too. Sets the range of session timeouts that the server grants to clients, 200 ms to 24 hours by
    /// default.
    pub fn session_timeouts(mut self, shortest: Duration, longest: Duration) -> Self {
        self.server.session_timeouts = (shortest, longest);
        self
    }

    /// Sets the maximum session timeout of a client that may only read, in a cluster with rules. Writers of
    /// topics and groups wait at most this long for such a client. The default is 5 seconds.
    pub fn reader_session_timeout(mut self, longest: Duration) -> Self {
        self.server.reader_session_timeout = longest;
        self
    }

    /// Sets the time after which a command, a query or a timer of a resource counts as hung. The default is
    /// 10 s. A shorter call delays other requests, but costs no election and no session.
    ///
    /// A server with a hung call gives up the lead, and is not ready until the call returns. The client of a hung
    /// query gets an error.
    pub fn resource_timeout(mut self, timeout: Duration) -> Self {
        self.server.resource_timeout = timeout;
        self
    }

    /// Sets the shortest pause between two comparisons of all members' copies of the resources. The leader's
    /// setting counts. The default is one minute, and zero switches the comparison off.
    ///
    /// [`Atomix::doctor`](crate::Atomix::doctor) reports each difference, and names the repair. No copy is replaced.
    pub fn compare_interval(mut self, interval: Duration) -> Self {
        self.server.compare_interval = interval;
        self
    }
}

/// # Sizes and threads
impl ReplicaBuilder {
    /// Sets the maximum size of a command or query that this server accepts and its own client sends, from 1
    /// MiB, the default, to 1,664 KiB. The leader's setting counts, so give all servers the same. Other
    /// clients need [`AtomixBuilder::command_bytes`](crate::AtomixBuilder::command_bytes).
    pub fn command_bytes(mut self, bytes: usize) -> Self {
        self.server.command_bytes = bytes;
        self.client.command_bytes = bytes;
        self
    }

    /// Sets how many events, and how many bytes of events, a session may leave unacknowledged. A session
    /// above the limit expires. The minimum is 5,000 events and 8 MiB. The server adds 13,884 events and
    /// 28 MiB, so that a slow watch ends its own stream and not the session.
    pub fn outbox(mut self, events: u64, bytes: u64) -> Self {
        self.server.outbox = (events, bytes);
        self
    }

    /// Sets the size of the log at which the server takes a snapshot, 64 MiB by default. The log must also be
    /// larger than the last snapshot.
    pub fn snapshot_log_bytes(mut self, bytes: u64) -> Self {
        self.server.snapshot_log_bytes = bytes;
        self
    }

    /// Sets how many bytes of the log stay after a snapshot. A follower that is further behind gets the
    /// snapshot instead of entries. By default 16 MiB stay on the disk, and up to 64 MiB in memory.
    pub fn log_tail_bytes(mut self, bytes: u64) -> Self {
        self.server.log_tail_bytes = Some(bytes);
        self
    }

    /// Sets the size of a segment file of the log, 64 MiB by default.
    pub fn segment_bytes(mut self, bytes: u64) -> Self {
        self.segment_bytes = Some(bytes);
        self
    }

    /// Sets the number of threads that read, decrypt and write the connections which this replica accepts. With zero,
    /// the consensus thread does that. The default is half of the cores, up to eight, and zero below four cores.
    pub fn socket_threads(mut self, threads: usize) -> Self {
        self.server.socket_threads = Some(threads);
        self
    }
}

/// # A custom disk, network or clock
impl ReplicaBuilder {
    /// Replaces the data directory with a custom storage. Set either this or [`data_dir`](Self::data_dir).
    pub fn storage(mut self, storage: Box<dyn Storage>) -> Self {
        self.storage = Some(storage);
        self
    }

    /// Replaces TCP with a custom transport.
    pub fn transport(mut self, transport: Arc<dyn Transport>) -> Self {
        self.credentials = self.credentials.over(transport);
        self
    }

    /// Replaces the operating system's clock, random numbers and threads, for example in a simulation.
    pub fn host(mut self, host: Arc<dyn Host>) -> Self {
        self.client.host = host.clone();
        self.server_host(host)
    }

    /// Sets the host of the server alone, and not that of the replica's own client.
    pub(crate) fn server_host(mut self, host: Arc<dyn Host>) -> Self {
        self.server.host = host;
        self
    }

    /// Returns the name of a setting that a [`Cluster`](crate::Cluster) must make itself, if that is set.
    pub(crate) fn setting_of_cluster(&self) -> Option<&'static str> {
        let transport = self.credentials.has_own_transport().then_some("transport");
        transport.or(self.data_dir.as_ref().map(|_| "data_dir"))
    }

    pub(crate) fn has_storage(&self) -> bool {
        self.storage.is_some()
    }
}

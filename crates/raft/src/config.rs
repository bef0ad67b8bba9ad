//! The timeouts and limits that configure Raft, and their validation.

use core::time::Duration;

use atomix_protocol::limits;
use thiserror::Error;

/// The Raft timeouts and limits of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Interval between heartbeats.
    pub heartbeat: Duration,
    /// The minimum and maximum election timeout. Each timeout is chosen randomly from this range.
    ///
    /// A restarted server assumes that it promised not to vote for the minimum election timeout. If you use
    /// leases, you must therefore lower the minimum in two steps. First lower [`Config::promise`] to the new
    /// minimum or less on all servers, and then lower the timeout.
    pub election_timeout: (Duration, Duration),
    /// The maximum total size of the entries in one `AppendEntries`. A larger entry is sent alone.
    pub append_bytes: u64,
    /// The maximum number of unacknowledged `AppendEntries` per follower, not counting heartbeats.
    pub appends_in_flight: usize,
    /// The leader stops sending entries to a follower while this many bytes are unacknowledged.
    pub append_bytes_in_flight: u64,
    /// The size of the chunk in one `InstallSnapshot`.
    pub snapshot_chunk_bytes: usize,
    /// The limit on unacknowledged snapshot bytes per follower. At least one chunk is always allowed.
    ///
    /// Heartbeats on the same connection have to wait behind these bytes.
    pub snapshot_bytes_in_flight: u64,
    /// The limit on the total size of the log entries in memory.
    pub log_memory_bytes: u64,
    /// How many bytes of entries to keep even though the newest snapshot covers them, so that a follower that
    /// is slightly behind doesn't need the snapshot.
    ///
    /// Entries that the `log_memory_bytes` limit already forced out of memory when the snapshot is published
    /// aren't kept.
    pub log_tail_bytes: u64,
    /// How long a follower promises not to vote after it acknowledges a heartbeat. These promises give the
    /// leader a lease, during which it serves reads without contacting a quorum. Zero disables leases.
    ///
    /// This value must not exceed the minimum election timeout of any server, or that server declines the
    /// promise. Without promises from a quorum there is no lease, and every read needs a round of heartbeats.
    pub promise: Duration,
    /// The most that any server's clock can run fast or slow, in parts per million.
    pub drift_ppm: u32,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            heartbeat: limits::HEARTBEAT,
            election_timeout: limits::ELECTION_TIMEOUT,
            append_bytes: limits::APPEND_BYTES,
            appends_in_flight: limits::APPENDS_IN_FLIGHT,
            append_bytes_in_flight: limits::APPEND_BYTES_IN_FLIGHT,
            snapshot_chunk_bytes: limits::SNAPSHOT_CHUNK_BYTES,
            snapshot_bytes_in_flight: limits::SNAPSHOT_BYTES_IN_FLIGHT,
            log_memory_bytes: limits::LOG_MEMORY_BYTES,
            log_tail_bytes: limits::LOG_TAIL_BYTES,
            promise: Duration::ZERO,
            drift_ppm: limits::CLOCK_DRIFT_PPM,
        }
    }
}

/// The reason why a [`Config`] is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The heartbeat interval exceeds half of the minimum election timeout.
    #[error("the heartbeat interval must be at most half of the minimum election timeout")]
    HeartbeatTooSlow,
    /// The minimum election timeout is not below the maximum.
    #[error("the minimum election timeout must be below the maximum")]
    EmptyElectionRange,
    /// The promise is longer than the minimum election timeout, so a follower's election timer could expire
    /// during its promise.
    #[error(
        "the lease must not be longer than the minimum election timeout, because followers may vote \
        again after that timeout"
    )]
    PromiseTooLong,
    /// The drift bound is 100% or more, which would allow a clock to stop.
    #[error("the bound on clock drift must be below 1,000,000 parts per million")]
    DriftTooLarge,
    /// The named limit is zero.
    #[error("a limit must not be zero: {0}")]
    Zero(&'static str),
}

impl Config {
    /// Checks that the values are consistent.
    ///
    /// # Errors
    /// Returns the first violated rule.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.heartbeat * 2 > self.election_timeout.0 {
            return Err(ConfigError::HeartbeatTooSlow);
        }
        if self.election_timeout.0 >= self.election_timeout.1 {
            return Err(ConfigError::EmptyElectionRange);
        }
        if self.promise > self.election_timeout.0 {
            return Err(ConfigError::PromiseTooLong);
        }
        if self.drift_ppm >= 1_000_000 {
            return Err(ConfigError::DriftTooLarge);
        }
        let zero = [
            ("heartbeat", self.heartbeat.is_zero()),
            ("append_bytes", self.append_bytes == 0),
            ("appends_in_flight", self.appends_in_flight == 0),
            ("append_bytes_in_flight", self.append_bytes_in_flight == 0),
            ("snapshot_chunk_bytes", self.snapshot_chunk_bytes == 0),
            ("snapshot_bytes_in_flight", self.snapshot_bytes_in_flight == 0),
            ("log_memory_bytes", self.log_memory_bytes == 0),
        ];
        match zero.iter().find(|(_, is_zero)| *is_zero) {
            Some((name, _)) => Err(ConfigError::Zero(name)),
            None => Ok(()),
        }
    }
}

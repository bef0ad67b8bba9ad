//! Timeouts and limits, validated once.

use core::time::Duration;

use atomix_protocol::limits;
use thiserror::Error;

/// Timeouts and limits of one server's consensus.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Interval between heartbeats.
    pub heartbeat: Duration,
    /// Minimum and maximum election timeout. Each timeout is drawn at random between them.
    ///
    /// After a restart, a process assumes that the previous one promised not to vote for the shortest
    /// timeout. So with leases, lower the shortest timeout in two steps. First lower [`Config::promise`] on
    /// all servers to the new value or below, then this.
    pub election_timeout: (Duration, Duration),
    /// Limit on the entry bytes in one AppendEntries. A single larger entry is sent alone.
    pub append_bytes: u64,
    /// Limit on the AppendEntries with entries in flight to one follower.
    pub appends_in_flight: usize,
    /// Limit on the entry bytes in flight to one follower.
    pub append_bytes_in_flight: u64,
    /// Size of one InstallSnapshot chunk.
    pub snapshot_chunk_bytes: usize,
    /// Limit on the snapshot bytes in flight to one follower, but at least one chunk. Heartbeats on the same
    /// link wait behind them.
    pub snapshot_bytes_in_flight: u64,
    /// Limit on the bytes of log in memory.
    pub log_memory_bytes: u64,
    /// Bytes of log that stay although the newest snapshot covers them, for followers that are a little
    /// behind.
    ///
    /// Only entries count that memory still holds when the snapshot is published.
    pub log_tail_bytes: u64,
    /// Time after an acknowledged heartbeat in which a follower does not vote, so that the leader may answer
    /// reads by itself. Zero disables this lease.
    ///
    /// It must not exceed the minimum election timeout of any server. A server with a shorter one declines
    /// the promise. Without the promises of a quorum there is no lease, and every read needs a round.
    pub promise: Duration,
    /// Limit on how much faster or slower than real time any clock runs, in millionths.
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

/// Reason why a [`Config`] is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The heartbeat interval exceeds half of the minimum election timeout.
    #[error("the heartbeat must be at most half of the minimum election timeout")]
    HeartbeatTooSlow,
    /// The minimum election timeout is not below the maximum.
    #[error("the minimum election timeout must be below the maximum")]
    EmptyElectionRange,
    /// The lease exceeds the minimum election timeout, so that a follower could campaign during its promise.
    #[error("the lease must be at most the minimum election timeout, after which followers may vote again")]
    PromiseTooLong,
    /// With this drift a clock could stand still.
    #[error("the bound on clock drift must be below 1,000,000 parts per million")]
    DriftTooLarge,
    /// A limit is zero.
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

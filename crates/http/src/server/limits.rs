//! The limits of a server's connections.

use std::time::Duration;

/// The limits that a [`Server`](super::Server) places on connections.
///
/// For limits on request bodies and event streams, see [`Limits`](crate::Limits).
///
/// The `limit` label of `atomix_http_refusals_total` names the field that was exceeded, such as `head-bytes`
/// or `write-time`. The label is `requests` for the request limit, and `http2` for stream errors and floods
/// of frames.
///
/// ```
/// let mut limits = atomix_http::server::ConnectionLimits::default();
/// limits.connections = 50_000;
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectionLimits {
    /// The maximum number of open connections. Defaults to 10,000.
    ///
    /// The number is also capped by [`file_percent`](Self::file_percent). At the limit, a new connection
    /// replaces the connection that has been idle the longest.
    ///
    /// A sixteenth of the connections are reserved for [probes](super::ServerBuilder::probe), such as health
    /// checks. The rest determine the *request limit*, which is how many other requests can be in progress at
    /// once. The reserve also lets the server reject requests beyond that limit with an explanation.
    ///
    /// A gateway's event streams can use 7/8 of the request limit, or 15/16 together with the requests that
    /// wait for a lock or a task. The rest remains available for short requests, such as session renewals
    /// and requests for a lock that is free.
    pub connections: usize,
    /// The percentage of the process's open file limit that connections may use. Defaults to 25.
    pub file_percent: u8,
    /// The maximum number of TLS handshakes in progress. At the limit, a new handshake replaces the oldest
    /// one. Defaults to 1,024.
    pub handshakes: usize,
    /// How long a TLS handshake can take. Defaults to 10 seconds.
    pub handshake_time: Duration,
    /// The maximum size of a request line and its headers, in bytes. Defaults to 64 KiB.
    pub head_bytes: usize,
    /// How long a caller can take to send a request line and its headers. Defaults to 10 seconds.
    pub head_time: Duration,
    /// How long a connection can be idle between two requests. With zero, each connection carries only one
    /// request. Defaults to 2 minutes.
    pub idle_time: Duration,
    /// How long the server waits for a caller that has stopped reading a response. Defaults to 60 seconds.
    pub write_time: Duration,
    /// The maximum number of streams that the server resets on one HTTP/2 connection because of caller
    /// errors. The next error closes the connection. Defaults to 4,096.
    ///
    /// Without this limit, a caller that never reads could fill the server's memory with queued resets.
    ///
    /// The count never decreases. It includes malformed requests, streams that exceed the connection's limit,
    /// and data that arrives more than 5 seconds after the server ended its stream. Canceled calls and error
    /// responses don't count.
    pub stream_errors: usize,
    /// How long the server waits for in-flight requests when it shuts down. Defaults to 5 seconds.
    pub stop_time: Duration,
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        ConnectionLimits {
            connections: 10_000,
            file_percent: 25,
            handshakes: 1_024,
            handshake_time: Duration::from_secs(10),
            head_bytes: 64 << 10,
            head_time: Duration::from_secs(10),
            // Load balancers usually keep an idle connection for 60 seconds, and they should be the ones to
            // close it.
            idle_time: Duration::from_secs(120),
            write_time: Duration::from_secs(60),
            stream_errors: 4_096,
            stop_time: Duration::from_secs(5),
        }
    }
}

impl ConnectionLimits {
    /// Returns the effective connection limit, which is [`connections`](Self::connections) capped by the
    /// allowed share of the process's open file limit.
    ///
    /// The cap leaves file descriptors for the callers' clients, and for an embedded server and its log.
    #[must_use]
    pub fn usable_connections(&self) -> usize {
        #[cfg(unix)]
        let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        #[cfg(not(unix))]
        let files = None::<u64>;
        let share = files
            .and_then(|files| usize::try_from(u128::from(files) * u128::from(self.file_percent) / 100).ok())
            .unwrap_or(usize::MAX);
        self.connections.min(share).clamp(2, tokio::sync::Semaphore::MAX_PERMITS)
    }
}

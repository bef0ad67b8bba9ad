//! The limits of a server's connections.

use std::time::Duration;

/// The limits of a [`Server`](super::Server). Those of bodies and streams are in [`Limits`](crate::Limits).
///
/// ```
/// let mut limits = atomix_http::server::ConnectionLimits::default();
/// limits.connections = 50_000;
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectionLimits {
    /// Maximum number of open connections: 10,000, and at most [`file_percent`](Self::file_percent) of the open files. A further
    /// one replaces the connection that has been without a request for longest.
    ///
    /// A sixteenth of them carries only probes, so that other requests can still be refused with a reason.
    pub connections: usize,
    /// Share of the process's limit of open files that connections may take: 25 %.
    pub file_percent: u8,
    /// Maximum number of unfinished TLS handshakes: 1,024. A further one replaces the oldest.
    pub handshakes: usize,
    /// Maximum time of a TLS handshake: 10 s.
    pub handshake_time: Duration,
    /// Maximum bytes of a request's line and headers: 64 KiB.
    pub head_bytes: usize,
    /// Maximum time in which a request's line and headers must arrive: 10 s.
    pub head_time: Duration,
    /// Maximum time between two requests of a connection: 2 minutes. With zero, a connection carries one
    /// request.
    pub idle_time: Duration,
    /// Maximum time in which a caller takes no byte of a response: 60 s.
    pub write_time: Duration,
    /// Maximum number of streams of one HTTP/2 connection that the server resets for an error of the caller: 4,096. The
    /// next error closes the connection. Without a limit, a caller that reads nothing could fill the memory
    /// with resets.
    ///
    /// The count never falls. It includes malformed requests, streams beyond the limit of a connection, and
    /// data that arrives over 5 s after the server has ended its stream. Cancelled calls and responses with
    /// an error don't count.
    pub stream_errors: usize,
    /// Maximum wait for requests in flight when the server stops: 5 s.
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
            // Load balancers usually keep an idle connection for 60 s. They must be the first to close it.
            idle_time: Duration::from_secs(120),
            write_time: Duration::from_secs(60),
            stream_errors: 4_096,
            stop_time: Duration::from_secs(5),
        }
    }
}

impl ConnectionLimits {
    /// Returns [`connections`](Self::connections) after the cut for the limit of open files. Callers'
    /// clients, a server of the cluster and its log need descriptors too.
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

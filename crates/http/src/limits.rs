//! The limits of a gateway.

use std::time::Duration;

/// The limits of a gateway. A request beyond one gets a problem that names it.
///
/// ```
/// let mut limits = atomix_http::Limits::default();
/// limits.streams = 20_000;
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// Maximum bytes of a request's body: 4 MiB. After encoding, it must fit into a command of the gateway's
    /// client: see [`AtomixBuilder::command_bytes`](atomix::AtomixBuilder::command_bytes).
    pub body_bytes: usize,
    /// Maximum bytes of all bodies that arrive, or that wait for the cluster: 256 MiB.
    pub arriving_bytes: usize,
    /// Maximum time in which a body must arrive: 30 s.
    pub body_time: Duration,
    /// Maximum wait for one answer of the cluster: 10 s. A write is then *unknown*, if it was sent. A request
    /// may first need answers for its session and its resource.
    pub operation_time: Duration,
    /// Maximum number of callers with different tokens or certificates: 1,024. Each has a session in the cluster.
    /// Until an upgrade from 0.1.2 is final, it also limits `sessions`, but not below 128: each then has a connection.
    pub callers: usize,
    /// Maximum number of sessions of callers that this gateway has opened: 8,192. One token or certificate gets half
    /// of them, and one program without either seven eighths. Each is a session in the cluster.
    pub sessions: usize,
    /// Maximum number of grants that one session holds or waits for: 1,024.
    pub session_grants: usize,
    /// Minimum time to live of a session: 500 ms.
    #[doc(alias = "min_ttl")]
    pub shortest_ttl: Duration,
    /// Maximum time to live of a session: 1 h.
    #[doc(alias = "max_ttl")]
    pub longest_ttl: Duration,
    /// Maximum time for which one request waits for a grant or for the outcome of a task: 30 s.
    pub wait_time: Duration,
    /// Maximum number of open streams of events: 8,192.
    pub streams: usize,
    /// Maximum bytes of events that all streams keep for slow readers: 32 MiB. The newest event of each
    /// subscription stays beyond that. At twice the limit, new subscriptions are refused.
    pub event_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            body_bytes: 4 << 20,
            arriving_bytes: 256 << 20,
            body_time: Duration::from_secs(30),
            operation_time: Duration::from_secs(10),
            callers: 1_024,
            sessions: 8_192,
            session_grants: 1_024,
            shortest_ttl: Duration::from_millis(500),
            longest_ttl: Duration::from_secs(3_600),
            wait_time: Duration::from_secs(30),
            streams: 8_192,
            event_bytes: 32 << 20,
        }
    }
}

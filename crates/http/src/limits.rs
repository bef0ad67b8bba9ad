//! The limits of a gateway.

use std::time::Duration;

/// The limits that a gateway places on requests, sessions and event streams.
///
/// If a request exceeds a limit, the error response says which limit it was.
///
/// ```
/// let mut limits = atomix_http::Limits::default();
/// limits.streams = 20_000;
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The maximum size of a request body, in bytes. Defaults to 4 MiB.
    ///
    /// Once encoded, the body must also fit in a command of the gateway's client. See
    /// [`AtomixBuilder::command_bytes`](atomix::AtomixBuilder::command_bytes).
    pub body_bytes: usize,
    /// The maximum total size of the request bodies that are being received or are waiting for the cluster,
    /// in bytes. Defaults to 256 MiB.
    pub arriving_bytes: usize,
    /// How long a caller can take to send a request body. Defaults to 30 seconds.
    pub body_time: Duration,
    /// How long the gateway waits for each response from the cluster. Defaults to 10 seconds.
    ///
    /// If a write times out after it was sent, its effect is *unknown*. An HTTP request can take longer than
    /// this in total, because the gateway may first have to open a session and the resource.
    pub operation_time: Duration,
    /// The maximum number of callers with distinct access tokens or certificates. Defaults to 1,024.
    ///
    /// The gateway opens a session in the cluster for each caller.
    pub callers: usize,
    /// The maximum number of sessions that callers can open through this gateway. Defaults to 8,192.
    ///
    /// Each of these is a session in the cluster. A single access token or certificate can use half of the
    /// limit, and a single anonymous caller can use seven eighths of it. Anonymous callers are told apart by
    /// the `program` that they report, or else by their address.
    pub sessions: usize,
    /// The maximum number of locks, permits and similar items that one session can hold or wait for. Defaults
    /// to 1,024.
    pub session_grants: usize,
    /// The minimum TTL of a session. Defaults to 500 ms.
    #[doc(alias = "min_ttl")]
    pub shortest_ttl: Duration,
    /// The maximum TTL of a session. Defaults to 1 hour.
    #[doc(alias = "max_ttl")]
    pub longest_ttl: Duration,
    /// The maximum time that one request can wait to acquire something, such as a lock, or to get the outcome
    /// of a task or a journal's next item. Defaults to 30 seconds.
    pub wait_time: Duration,
    /// The maximum number of open event streams. Defaults to 8,192.
    pub streams: usize,
    /// The maximum size of the events that all streams together buffer for slow readers, in bytes. Defaults
    /// to 32 MiB.
    ///
    /// The newest event of each subscription is kept even if that exceeds the limit, and a stream with
    /// `sync=true` keeps up to 8 KiB of earlier unread events too. At twice the limit, the gateway rejects new
    /// subscriptions. A journal's stream keeps up to 32 KiB of unread events, which only count if they are
    /// larger.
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

//! The HTTP server's metrics, which are documented in `docs/reference/metrics.md`.

use std::time::Duration;

use axum::http::StatusCode;
use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

const REQUESTS: &str = "atomix_http_requests_total";
const DURATION: &str = "atomix_http_request_seconds";
const CONNECTIONS: &str = "atomix_http_connections";
const REFUSALS: &str = "atomix_http_refusals_total";

/// A limit that can make the server reject a request or close a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    Connections,
    Requests,
    Handshakes,
    HandshakeTime,
    HeadBytes,
    HeadTime,
    WriteTime,
    #[cfg(feature = "http2")]
    Http2,
}

/// The values of the `limit` label, in the order of [`Limit`]'s variants.
const LIMITS: [&str; 8] = [
    "connections",
    "requests",
    "handshakes",
    "handshake-time",
    "head-bytes",
    "head-time",
    "write-time",
    "http2",
];

pub(super) struct Meters {
    pub(super) connections: Gauge,
    requests: [Counter; 4],
    duration: Histogram,
    refusals: [Counter; LIMITS.len()],
}

impl Meters {
    pub(super) fn new(name: &str) -> Self {
        metrics::describe_counter!(
            REQUESTS,
            "HTTP requests that received a response. The `status` label is its class, such as `5xx`."
        );
        metrics::describe_histogram!(
            DURATION,
            "Time from receiving a request's headers to sending the response's headers, in seconds. It \
             includes waiting for locks and tasks."
        );
        metrics::describe_gauge!(CONNECTIONS, "Open HTTP connections.");
        metrics::describe_counter!(
            REFUSALS,
            "HTTP requests and connections that were rejected or closed because of the limit that the \
             `limit` label names."
        );
        let name = || name.to_owned();
        Meters {
            connections: gauge!(CONNECTIONS, "listener" => name()),
            requests: ["2xx", "3xx", "4xx", "5xx"]
                .map(|class| counter!(REQUESTS, "listener" => name(), "status" => class)),
            duration: histogram!(DURATION, "listener" => name()),
            refusals: LIMITS.map(|limit| counter!(REFUSALS, "listener" => name(), "limit" => limit)),
        }
    }

    pub(super) fn answered(&self, status: StatusCode, time: Duration) {
        self.requests[usize::from(status.as_u16() / 100).clamp(2, 5) - 2].increment(1);
        self.duration.record(time);
    }

    pub(super) fn refusals(&self, limit: Limit) -> Counter {
        self.refusals[limit as usize].clone()
    }

    pub(super) fn refused(&self, limit: Limit) {
        self.refusals[limit as usize].increment(1);
    }
}

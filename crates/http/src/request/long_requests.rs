//! Limits the requests that stay open for a long time, so that they can't take all of a server's capacity.
//!
//! Without this limit, event streams and long polls could crowd out session renewals, and their callers would
//! lose their locks.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Query, Request};
use axum::response::Response;
use futures_util::StreamExt;
use metrics::Counter;
use serde::Deserialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::problem::{Code, Problem, Result};

/// The shares of a server's request limit that long requests may use. The server adds this value to the
/// extensions of each request.
pub(crate) struct LongRequests {
    streams: Share,
    /// The share for streams and long polls together. It is larger, so that streams can't lock out the callers
    /// that wait for a lock or a task.
    all: Share,
}

struct Share {
    free: Arc<Semaphore>,
    max: usize,
    refusals: Counter,
}

impl Share {
    /// Returns the share that leaves `1 / part` of `max_requests` to other requests.
    fn leaving(part: usize, max_requests: usize, refusals: Counter) -> Self {
        let max = (max_requests - max_requests.div_ceil(part)).max(1);
        Share { free: Arc::new(Semaphore::new(max)), max, refusals }
    }

    fn take(&self, what: &str) -> Result<OwnedSemaphorePermit> {
        self.free.clone().try_acquire_owned().map_err(|_| {
            self.refusals.increment(1);
            let detail = format!(
                "this server has reached its limit of {} {what}, which follows from its limit on \
                 connections: retry, or use another server",
                self.max
            );
            Problem::new(Code::Limit, detail)
        })
    }
}

impl LongRequests {
    #[cfg_attr(not(feature = "server"), expect(dead_code, reason = "other servers have no request limit"))]
    pub(crate) fn new(max_requests: usize, refusals: Counter) -> Self {
        LongRequests {
            streams: Share::leaving(8, max_requests, refusals.clone()),
            all: Share::leaving(16, max_requests, refusals),
        }
    }
}

/// The permits that one request holds. A short request needs none.
#[derive(Default)]
pub(super) struct Place {
    stream: Option<OwnedSemaphorePermit>,
    _long: Option<OwnedSemaphorePermit>,
}

impl Place {
    /// Fails if the request is long and its share is used up.
    pub(super) fn take(request: &Request) -> Result<Self> {
        let shares = request.extensions().get::<Arc<LongRequests>>();
        let Some(shares) = shares.filter(|_| is_stream(request) || waits(request)) else {
            return Ok(Place::default());
        };
        let stream = is_stream(request).then(|| shares.streams.take("open event streams")).transpose()?;
        Ok(Place { stream, _long: Some(shares.all.take("event streams and waiting requests")?) })
    }

    /// Releases the permits now, or when the response's body ends if it is an event stream.
    pub(super) fn release_after(self, response: Response) -> Response {
        if self.stream.is_none() || !response.status().is_success() {
            return response;
        }
        response.map(|body| {
            Body::from_stream(body.into_data_stream().inspect(move |_| {
                let _held = &self;
            }))
        })
    }
}

pub(super) fn is_stream(request: &Request) -> bool {
    request.uri().path().split('/').nth(3) == Some("events")
}

fn waits(request: &Request) -> bool {
    #[derive(Deserialize)]
    struct Wait {
        wait_ms: Option<String>,
    }
    let wait = Query::<Wait>::try_from_uri(request.uri()).ok().and_then(|query| query.0.wait_ms);
    wait.is_some_and(|milliseconds| milliseconds != "0")
}

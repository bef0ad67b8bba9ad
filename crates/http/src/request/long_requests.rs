//! Limits the requests that stay open for a long time, so that they can't take all of a server's capacity.
//!
//! Without this limit, event streams and long polls could crowd out session renewals, and their callers would
//! lose their locks.
//!
//! A request for a lock, a task or the like only becomes long if it has to wait. At the limit, the gateway
//! therefore still tries it once, and rejects it only if it can't succeed immediately.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Query, Request};
use axum::response::Response;
use futures_util::StreamExt;
use metrics::Counter;
use serde::Deserialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::callers::Caller;
use crate::problem::{Code, Problem, Result};

/// The routes whose handlers call [`Caller::check_may_wait`] before they wait.
const CHECKING_ROUTES: [&str; 9] = [
    "/v1/elections/leader/",
    "/v1/journals/items/",
    "/v1/locks/holder/",
    "/v1/queues/take/",
    "/v1/rate-limiters/acquire/",
    "/v1/semaphores/holder/",
    "/v1/tasks/outcome/",
    "/v1/tasks/status/",
    "/v1/tasks/take/",
];

/// The shares of a server's request limit that long requests may use. The server adds this value to the
/// extensions of each request.
pub(crate) struct LongRequests {
    streams: Arc<Share>,
    /// The share for streams and long polls together. It is larger, so that streams can't lock out the callers
    /// that wait for a lock or a task.
    all: Arc<Share>,
}

pub(crate) struct Share {
    /// Describes the requests that use this share.
    what: &'static str,
    free: Arc<Semaphore>,
    max: usize,
    refusals: Counter,
}

impl Share {
    /// Returns the share that leaves `1 / part` of `max_requests` to other requests.
    fn leaving(part: usize, what: &'static str, max_requests: usize, refusals: Counter) -> Arc<Self> {
        let max = (max_requests - max_requests.div_ceil(part)).max(1);
        Arc::new(Share { what, free: Arc::new(Semaphore::new(max)), max, refusals })
    }

    fn take(&self) -> Option<OwnedSemaphorePermit> {
        self.free.clone().try_acquire_owned().ok()
    }

    /// Counts a rejection, and returns its problem.
    pub(crate) fn refuse(&self) -> Problem {
        self.refusals.increment(1);
        let detail = format!(
            "this server has reached its limit of {} {}, which follows from its limit on connections: \
             retry, or use another server",
            self.max, self.what
        );
        Problem::new(Code::Limit, detail)
    }
}

impl LongRequests {
    #[cfg_attr(not(feature = "server"), expect(dead_code, reason = "other servers have no request limit"))]
    pub(crate) fn new(max_requests: usize, refusals: Counter) -> Self {
        LongRequests {
            streams: Share::leaving(8, "open event streams", max_requests, refusals.clone()),
            all: Share::leaving(16, "event streams and waiting requests", max_requests, refusals),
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
    /// Fails if the request is long and its share is used up, unless its handler can do without the wait.
    pub(super) fn take(request: &mut Request) -> Result<Self> {
        let shares = request.extensions().get::<Arc<LongRequests>>();
        let Some(shares) = shares.filter(|_| is_stream(request) || waits(request)).cloned() else {
            return Ok(Place::default());
        };
        let LongRequests { streams, all } = &*shares;
        let stream =
            is_stream(request).then(|| streams.take().ok_or_else(|| streams.refuse())).transpose()?;
        let long = all.take();
        if long.is_none() {
            let checks = CHECKING_ROUTES.iter().any(|route| request.uri().path().starts_with(route));
            let caller = request.extensions_mut().get_mut::<Caller>().filter(|_| checks);
            caller.ok_or_else(|| all.refuse())?.full_share = Some(all.clone());
        }
        Ok(Place { stream, _long: long })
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

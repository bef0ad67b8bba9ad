//! A tower layer that limits the requests to an axum or tonic service.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode};
use tower_layer::Layer;
use tower_service::Service;

use super::rate::milliseconds;
use super::{DistributedRateLimiter, RateLimitError};
use crate::waiting::unless;

/// What a [`RateLimitLayer`] does with a request if the limiter fails, or doesn't decide in time.
///
/// Electing a new leader can take a few seconds, and a shorter time treats that as an outage too. A request
/// that timed out may still be charged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnOutage {
    /// Waits for at most this long, and then serves the request without a permit.
    PermitAfter(Duration),
    /// Waits for at most this long, and then responds with status 503.
    RejectAfter(Duration),
}

type KeyAndCost = dyn Fn(&Parts) -> Option<(String, u64)> + Send + Sync;

/// A tower layer that takes permits for each request, and responds with status 429 and `Retry-After` if there
/// aren't enough. It requires the `tower` feature.
///
/// A gRPC request also gets the code `RESOURCE_EXHAUSTED`. The handler of a permitted request finds the
/// [`Decision`](super::Decision) in the request's extensions.
///
/// Each permitted request is a durable write, so you should limit single routes instead of a whole site. Put
/// the layer inside your CORS layer, or it counts preflight requests and browsers can't read its responses.
///
/// ```
/// use std::time::Duration;
///
/// use atomix_coordination::DistributedRateLimiter;
/// use atomix_coordination::rate_limiter::{OnOutage, RateLimitLayer};
/// use axum::Router;
/// use axum::routing::post;
///
/// /// An outer layer adds this to each request that it has authenticated.
/// #[derive(Clone)]
/// struct Tenant(String);
///
/// fn routes(limiter: DistributedRateLimiter) -> Router {
///     let on_outage = OnOutage::RejectAfter(Duration::from_secs(3));
///     let layer = RateLimitLayer::new(limiter, on_outage, |request| {
///         let tenant = request.extensions.get::<Tenant>();
///         Some((tenant.map_or("anonymous", |tenant| &tenant.0).to_owned(), 1))
///     });
///     Router::new().route("/reports", post(async || "started")).route_layer(layer)
/// }
/// ```
///
/// With tonic, pass the layer to `Server::builder().layer(..)`.
#[derive(Clone)]
pub struct RateLimitLayer {
    limiter: DistributedRateLimiter,
    on_outage: OnOutage,
    key_and_cost: Arc<KeyAndCost>,
    /// Whether the latest request got no decision. Only the start of an outage is logged.
    is_failing: Arc<AtomicBool>,
}

impl RateLimitLayer {
    /// Returns a layer that checks requests against the rate of `limiter`.
    ///
    /// `key_and_cost` returns a request's key and the number of permits that it needs. If it returns `None` or
    /// a cost of zero, the request isn't limited. A request that costs more than the burst can never be
    /// permitted, so it gets status 429 without `Retry-After`.
    ///
    /// The key must be something that the sender can't choose or omit, such as an authenticated user. Anyone
    /// can forge `X-Forwarded-For`, and behind a proxy, all requests come from the same address.
    pub fn new(
        limiter: DistributedRateLimiter,
        on_outage: OnOutage,
        key_and_cost: impl Fn(&Parts) -> Option<(String, u64)> + Send + Sync + 'static,
    ) -> Self {
        RateLimitLayer {
            limiter,
            on_outage,
            key_and_cost: Arc::new(key_and_cost),
            is_failing: Arc::default(),
        }
    }

    async fn admit(&self, request: &mut Parts) -> Result<(), Rejection> {
        let Some((key, cost @ 1..)) = (self.key_and_cost)(request) else { return Ok(()) };
        let (OnOutage::PermitAfter(patience) | OnOutage::RejectAfter(patience)) = self.on_outage;
        let session = self.limiter.session();
        let time_up = session.sleep_until(session.now() + patience);
        match unless(time_up, self.limiter.try_acquire(&key, cost)).await {
            Some(Ok(decision)) => {
                self.is_failing.store(false, Ordering::Relaxed);
                if !decision.is_permitted() {
                    return Err(Rejection::Limited(Some(decision.retry_after())));
                }
                request.extensions.insert(decision);
                Ok(())
            }
            // These two aren't outages. If they were, a high cost could get a request past the limit.
            Some(Err(RateLimitError::InvalidCost { .. })) => Err(Rejection::Limited(None)),
            Some(Err(error @ RateLimitError::InvalidRate(_))) => {
                self.log_failure(&error);
                Err(Rejection::Undecided)
            }
            Some(Err(error)) => self.without_decision(&error),
            None => self.without_decision(&format_args!("no response within {patience:?}")),
        }
    }

    fn without_decision(&self, reason: &dyn fmt::Display) -> Result<(), Rejection> {
        self.log_failure(reason);
        match self.on_outage {
            OnOutage::PermitAfter(_) => Ok(()),
            OnOutage::RejectAfter(_) => Err(Rejection::Undecided),
        }
    }

    fn log_failure(&self, reason: &dyn fmt::Display) {
        if !self.is_failing.swap(true, Ordering::Relaxed) {
            let (path, on_outage) = (self.limiter.path(), self.on_outage);
            tracing::warn!(path, ?on_outage, %reason, "the rate limiter can't decide on requests");
        }
    }
}

impl<S> Layer<S> for RateLimitLayer {
    type Service = RateLimitService<S>;

    fn layer(&self, inner: S) -> RateLimitService<S> {
        RateLimitService { inner, layer: Arc::new(self.clone()) }
    }
}

impl fmt::Debug for RateLimitLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimitLayer")
            .field("limiter", &self.limiter)
            .field("on_outage", &self.on_outage)
            .finish_non_exhaustive()
    }
}

/// A service that a [`RateLimitLayer`] has wrapped.
#[derive(Clone, Debug)]
pub struct RateLimitService<S> {
    inner: S,
    layer: Arc<RateLimitLayer>,
}

impl<S, In, Out> Service<Request<In>> for RateLimitService<S>
where
    S: Service<Request<In>, Response = Response<Out>, Future: Send> + Clone + Send + 'static,
    In: Send + 'static,
    Out: Default,
{
    type Response = Response<Out>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Out>, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        // Only the service that was polled is ready, so the clone stays behind.
        let clone = self.inner.clone();
        let (mut inner, layer) = (std::mem::replace(&mut self.inner, clone), self.layer.clone());
        Box::pin(async move {
            let (mut parts, body) = request.into_parts();
            match layer.admit(&mut parts).await {
                Ok(()) => inner.call(Request::from_parts(parts, body)).await,
                Err(rejection) => Ok(rejection.response(&parts).map(|()| Out::default())),
            }
        })
    }
}

enum Rejection {
    /// The request exceeds the limit. It has a time to retry after, unless it can never be permitted.
    Limited(Option<Duration>),
    Undecided,
}

impl Rejection {
    fn response(self, request: &Parts) -> Response<()> {
        // The gRPC codes are `RESOURCE_EXHAUSTED` and `UNAVAILABLE`.
        let (status, grpc_code, grpc_message, retry_after) = match self {
            Rejection::Limited(time) => (StatusCode::TOO_MANY_REQUESTS, 8, "rate limit exceeded", time),
            Rejection::Undecided => (StatusCode::SERVICE_UNAVAILABLE, 14, "rate limiter unavailable", None),
        };
        let mut response = Response::new(());
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.extend(retry_after.map(|time| (RETRY_AFTER, milliseconds(time).div_ceil(1_000).into())));
        // gRPC clients prefer these headers to the status. A gRPC server would respond with 200, but the sender
        // chooses the content type, and a proxy must never mistake a rejection for a success.
        let content_type = request.headers.get(CONTENT_TYPE);
        if let Some(grpc) = content_type.filter(|it| it.as_bytes().starts_with(b"application/grpc")) {
            headers.insert(CONTENT_TYPE, grpc.clone());
            headers.insert("grpc-status", HeaderValue::from(grpc_code));
            headers.insert("grpc-message", HeaderValue::from_static(grpc_message));
        }
        response
    }
}

//! Tests the tower layer around an axum router and a tonic service.

use std::convert::Infallible;
use std::future::ready as resolved;

use axum::body::Body;
use axum::routing::get;
use axum::{Extension, Router};
use http::{Request, Response};
use tonic::{Code, Status};
use tonic_prost::ProstCodec;
use tower_layer::Layer;
use tower_service::Service;

use super::*;

/// Limits the requests that have a `cost` header.
fn layer(limiter: DistributedRateLimiter, on_outage: OnOutage) -> RateLimitLayer {
    RateLimitLayer::new(limiter, on_outage, |request| {
        Some(("a".into(), request.headers.get("cost")?.to_str().unwrap().parse().unwrap()))
    })
}

/// Returns a router that responds with 200 to a request that has a permit, and with 202 to any other.
fn router(layer: RateLimitLayer) -> Router {
    let handler = async |permit: Option<Extension<Decision>>| match permit {
        Some(_) => http::StatusCode::OK,
        None => http::StatusCode::ACCEPTED,
    };
    Router::new().route("/", get(handler)).route_layer(layer)
}

/// Returns the status and the `Retry-After` header.
async fn send(router: &Router, cost: Option<u64>) -> (u16, Option<u64>) {
    let mut request = Request::new(Body::empty());
    request.headers_mut().extend(cost.map(|cost| (http::HeaderName::from_static("cost"), cost.into())));
    let response = router.clone().call(request).await.unwrap();
    let retry_after = response.headers().get("retry-after").map(|it| it.to_str().unwrap().parse().unwrap());
    (response.status().as_u16(), retry_after)
}

#[tokio::test]
async fn axum_responds_with_429_and_the_seconds_to_wait() {
    let loopback = loopback();
    let app = router(layer(open(&loopback, Rate::new(2, 5 * SECOND)), OnOutage::PermitAfter(SECOND)));
    assert_eq!(send(&app, Some(3)).await, (429, None), "a cost above the burst isn't an outage");
    assert_eq!(send(&app, Some(2)).await, (200, None));
    for _ in 0..2 {
        assert_eq!(send(&app, Some(1)).await, (429, Some(3)));
    }
    assert_eq!([send(&app, None).await, send(&app, Some(0)).await], [(202, None); 2]);
    loopback.advance(3 * SECOND);
    assert_eq!(send(&app, Some(1)).await, (200, None));
}

#[test]
fn the_user_decides_what_happens_after_an_error() {
    for (on_outage, status) in [(OnOutage::PermitAfter(SECOND), 202), (OnOutage::RejectAfter(SECOND), 503)] {
        let loopback = loopback();
        let limiter = open(&loopback, Rate::per_second(10));
        let (session, app) = (limiter.session().id(), router(layer(limiter, on_outage)));
        loopback.expire(session);
        assert_eq!(ready(send(&app, Some(1))), (status, None));
    }
}

/// A gRPC service with the same types as those that tonic generates. It returns its argument.
#[derive(Clone)]
struct Echo;

impl Service<Request<tonic::body::Body>> for Echo {
    type Response = Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = futures_util::future::BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<tonic::body::Body>) -> Self::Future {
        Box::pin(async { Ok(tonic::server::Grpc::new(ProstCodec::default()).unary(Method, request).await) })
    }
}

struct Method;

impl tonic::server::UnaryService<u64> for Method {
    type Response = u64;
    type Future = std::future::Ready<Result<tonic::Response<u64>, Status>>;

    fn call(&mut self, request: tonic::Request<u64>) -> Self::Future {
        resolved(Ok(tonic::Response::new(request.into_inner())))
    }
}

#[tokio::test]
async fn a_tonic_client_gets_the_matching_codes() {
    let loopback = loopback();
    let limiter = open(&loopback, Rate::per_minute(1));
    let session = limiter.session().id();
    let mut client = tonic::client::Grpc::new(layer(limiter, OnOutage::RejectAfter(SECOND)).layer(Echo));
    let mut echo = async || {
        let mut request = tonic::Request::new(7_u64);
        request.metadata_mut().insert("cost", 1.into());
        client.ready().await.unwrap();
        let response =
            client.unary(request, "/test/Echo".parse().unwrap(), ProstCodec::<u64, u64>::default());
        response.await.map(tonic::Response::into_inner)
    };
    assert_eq!(echo().await.unwrap(), 7);
    let rejected = echo().await.unwrap_err();
    assert_eq!(rejected.code(), Code::ResourceExhausted);
    assert_eq!(rejected.metadata().get("retry-after").unwrap(), "60");
    loopback.expire(session);
    loopback.advance(SECOND);
    assert_eq!(echo().await.unwrap_err().code(), Code::Unavailable);
}

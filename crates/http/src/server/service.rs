//! Passes the requests of one connection to the router.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::header::CONNECTION;
use axum::http::{HeaderValue, Request, Response};
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::body::{Frame, Incoming, SizeHint};
use tokio::time::Instant;
use tower_service::Service as _;

use super::activity::{Activity, Phase};
use super::meters::Limit;
use crate::Peer;
use crate::problem::{Code, Problem};
use crate::request::RefusalForm;

/// A response body pauses when this many bytes are buffered, so a stalled reader only ties up about one
/// chunk.
const BUFFERED_BYTES: usize = 4 << 10;

pub(super) struct Service {
    pub(super) activity: Arc<Activity>,
    pub(super) peer: Peer,
}

impl hyper::service::Service<Request<Incoming>> for Service {
    type Response = Response<Answer>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Answer>, Infallible>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        let begin = Instant::now();
        let activity = self.activity.clone();
        let begun = activity.begin_request(is_probe(&activity, &request));
        let routed = begun.map_err(|_| overloaded(&activity, &request)).map(|()| {
            request.extensions_mut().insert(self.peer.clone());
            request.extensions_mut().insert(activity.context.long_requests.clone());
            if let Some(address) = self.peer.address {
                request.extensions_mut().insert(ConnectInfo(address));
            }
            // A router is always ready, so there is no need to call `poll_ready`.
            activity.context.router.clone().call(request)
        });
        Box::pin(async move {
            let response = match routed {
                Ok(routed) => routed.await?,
                Err(refusal) => ([(CONNECTION, HeaderValue::from_static("close"))], refusal).into_response(),
            };
            activity.context.meters.answered(response.status(), begin.elapsed());
            Ok(response.map(|body| Answer { body, activity }))
        })
    }
}

pub(super) fn is_probe(activity: &Activity, request: &Request<Incoming>) -> bool {
    activity.context.probes.iter().any(|path| path == request.uri().path())
}

pub(super) fn overloaded(activity: &Activity, request: &Request<Incoming>) -> Response<Body> {
    activity.context.meters.refused(Limit::Requests);
    if let Some(refusal) = activity.context.refusal {
        return refusal(request.headers());
    }
    let max = activity.context.connections.max_requests;
    let detail = format!(
        "this server has reached its limit of {max} concurrent requests and streams: retry, or use \
         another server"
    );
    RefusalForm::of(request).refuse(Problem::new(Code::Limit, detail))
}

/// A response body that only produces data as fast as the socket accepts it.
pub(super) struct Answer {
    body: Body,
    activity: Arc<Activity>,
}

impl hyper::body::Body for Answer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let mut state = self.activity.state();
        if state.buffered >= BUFFERED_BYTES {
            // `Wire::poll_flush` wakes this task once the buffers are empty.
            state.is_body_paused = true;
            return Poll::Pending;
        }
        drop(state);
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame {
            self.activity.state().buffered += frame.data_ref().map_or(0, Bytes::len);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        self.activity.state().phase = Phase::Flushing;
    }
}

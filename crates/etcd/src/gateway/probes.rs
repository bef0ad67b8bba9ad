//! Serves the health probes for load balancers and orchestrators. Probes don't require authentication.

use atomix_http::Peer;
use axum::body::Body;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use futures_util::{Stream, StreamExt as _, stream};
use serde_json::json;
use tonic::Status;

use super::call::CallContext;
use super::cluster::{ending, version};
use super::forms::Form;
use super::requests::{Requests, answer_unauthenticated};
use super::{Result, Shared, refusals};
use crate::wire::messages::{HealthRequest, HealthResponse};

/// The status values of gRPC's health service.
const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;
const SERVICE_UNKNOWN: i32 = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Probe {
    Version,
    /// Passes unless the server has stopped.
    Live,
    /// Passes if the server's local copy can be read.
    Copy,
    /// Passes if linearizable reads work. A store that exceeds its quota is still ready, because lease
    /// renewals and compactions must be able to reach it.
    Ready,
    /// Like `Ready`, but also fails if the store exceeds its quota.
    Healthy,
    Grpc,
}

pub(super) const PROBES: &[(&str, Probe)] = &[
    ("/version", Probe::Version),
    ("/livez", Probe::Live),
    ("/livez/serializable_read", Probe::Live),
    ("/readyz", Probe::Ready),
    ("/readyz/linearizable_read", Probe::Ready),
    ("/readyz/serializable_read", Probe::Copy),
    ("/readyz/data_corruption", Probe::Copy),
    // Unlike an etcd learner, a standby can serve every call, so having a copy of the data is enough.
    ("/readyz/non_learner", Probe::Copy),
    ("/health", Probe::Healthy),
    ("/grpc.health.v1.Health/Check", Probe::Grpc),
];

pub(super) async fn answer(probe: Probe, shared: &Shared, peer: &Peer, uri: &Uri, body: Body) -> Response {
    match probe {
        Probe::Version => version(),
        Probe::Live => liveness(shared),
        Probe::Copy | Probe::Ready | Probe::Healthy => health(probe, shared, peer, uri.query()).await,
        Probe::Grpc => {
            let check = async |request| match state(shared, &request) {
                SERVICE_UNKNOWN => Err(Status::not_found("unknown service")),
                status => Ok(HealthResponse { status }),
            };
            answer_unauthenticated(Form::Grpc, body, check).await
        }
    }
}

/// Returns the status for gRPC's health service.
///
/// As in etcd, a server without a leader still reports `SERVING`, because Kubernetes also uses this probe to
/// check liveness.
fn state(shared: &Shared, request: &HealthRequest) -> i32 {
    if !request.service.is_empty() {
        SERVICE_UNKNOWN
    } else if ending(&shared.cluster.statuses.borrow()).is_some() || *shared.is_stopping.borrow() {
        NOT_SERVING
    } else {
        SERVING
    }
}

/// Streams the current status of gRPC's health service, followed by each change.
pub(super) fn watch(
    call: CallContext,
    requests: Requests<HealthRequest>,
) -> impl Stream<Item = Result<HealthResponse>> {
    requests.take(1).flat_map(move |request| {
        let shared = call.shared.clone();
        stream::try_unfold((shared.cluster.statuses.clone(), None), move |(mut statuses, last)| {
            let (shared, request) = (shared.clone(), request.clone());
            async move {
                let request = request?;
                while last == Some(state(&shared, &request)) {
                    statuses.changed().await.map_err(|_| refusals::stopped())?;
                }
                let status = state(&shared, &request);
                Ok(Some((HealthResponse { status }, (statuses, Some(status)))))
            }
        })
    })
}

/// Responds to a liveness probe. A server whose disk failed still counts as live, because it keeps running
/// and reports the failure.
fn liveness(shared: &Shared) -> Response {
    if shared.cluster.statuses.borrow().role == "stopped" {
        return (StatusCode::SERVICE_UNAVAILABLE, "the server has stopped\n").into_response();
    }
    Response::new("ok\n".into())
}

/// Responds to a health or readiness probe.
///
/// Over HTTPS, only a caller with a certificate sees the details of why the server stopped working, because
/// they may contain file names.
async fn health(probe: Probe, shared: &Shared, peer: &Peer, query: Option<&str>) -> Response {
    let is_stranger = peer.is_https && peer.certificate.is_none();
    let ended = || {
        let status = shared.cluster.statuses.borrow();
        let ending = ending(&status)?;
        Some(if is_stranger { ending.into() } else { format!("{ending}:{}", status.notice) })
    };
    let reason = match ended() {
        Some(reason) => reason,
        None => why_unhealthy(probe, shared, query).await,
    };
    let status = if reason.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let body = json!({ "health": reason.is_empty().to_string(), "reason": reason });
    (status, Form::Json.respond(body.to_string().into())).into_response()
}

/// Returns the reason why a probe fails, or an empty string if it passes.
async fn why_unhealthy(probe: Probe, shared: &Shared, query: Option<&str>) -> String {
    let has = |option| query.unwrap_or_default().split('&').any(|given| given == option);
    let is_local = probe == Probe::Copy || has("serializable=true") || has("exclude=linearizable_read");
    let view = match shared.cluster.leaderless_for() {
        _ if is_local => shared.local.current_view().await,
        Some(_) => Err(refusals::no_leader()),
        None => shared.callers.own.latest().await,
    };
    let checks_quota = probe == Probe::Healthy && !has("exclude=NOSPACE");
    match view {
        Err(_) if shared.cluster.leaderless_for().is_some() => "RAFT NO LEADER".into(),
        Err(error) => format!("RANGE ERROR:{}", error.message()),
        Ok(view) if view.check_open().is_err() => "IMPORT NOT FINISHED".into(),
        Ok(view) if checks_quota && view.check_quota(shared.quota()).is_err() => "ALARM NOSPACE".into(),
        Ok(_) => String::new(),
    }
}

//! Routes each request to its handler, and rejects the calls that the gateway doesn't support.

use std::sync::Arc;

use atomix::resource::text::brief;
use atomix_http::Peer;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::ORIGIN;
use axum::http::{HeaderMap, Method};
use axum::response::Response;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tonic::{Code, Status};

use super::call::CallContext;
use super::forms::Form;
use super::probes::{self, PROBES};
use super::requests::{IncomingCall, answer_unauthenticated};
use super::{Result, Shared, cluster, kv, leases, login, recipes, refusals, watch};

type Handler = fn(IncomingCall) -> BoxFuture<'static, Response>;

/// The supported calls, each with its gRPC method, its JSON path after the version prefix, and its handler.
const CALLS: &[(&str, &str, Handler)] = &[
    ("/etcdserverpb.KV/Range", "kv/range", |it| it.unary(kv::range).boxed()),
    ("/etcdserverpb.KV/Put", "kv/put", |it| it.unary(kv::put).boxed()),
    ("/etcdserverpb.KV/Txn", "kv/txn", |it| it.unary(kv::txn).boxed()),
    ("/etcdserverpb.KV/DeleteRange", "kv/deleterange", |it| it.unary(kv::delete).boxed()),
    ("/etcdserverpb.KV/Compact", "kv/compaction", |it| it.unary(kv::compact).boxed()),
    ("/etcdserverpb.Watch/Watch", "watch", |it| it.streaming(watch::serve).boxed()),
    ("/etcdserverpb.Lease/LeaseGrant", "lease/grant", |it| it.unary(leases::grant).boxed()),
    ("/etcdserverpb.Lease/LeaseRevoke", "lease/revoke", |it| it.unary(leases::revoke).boxed()),
    ("/etcdserverpb.Lease/LeaseKeepAlive", "lease/keepalive", |it| it.streaming(leases::keep_alive).boxed()),
    ("/etcdserverpb.Lease/LeaseTimeToLive", "lease/timetolive", |it| it.unary(leases::inspect).boxed()),
    ("/etcdserverpb.Lease/LeaseLeases", "lease/leases", |it| it.unary(leases::list).boxed()),
    ("/v3lockpb.Lock/Lock", "lock/lock", |it| it.waiting(recipes::lock).boxed()),
    ("/v3lockpb.Lock/Unlock", "lock/unlock", |it| it.unary(recipes::unlock).boxed()),
    ("/v3electionpb.Election/Campaign", "election/campaign", |it| it.waiting(recipes::campaign).boxed()),
    ("/v3electionpb.Election/Proclaim", "election/proclaim", |it| it.unary(recipes::proclaim).boxed()),
    ("/v3electionpb.Election/Leader", "election/leader", |it| it.unary(recipes::leader).boxed()),
    ("/v3electionpb.Election/Observe", "election/observe", |it| it.streaming(recipes::observe).boxed()),
    ("/v3electionpb.Election/Resign", "election/resign", |it| it.unary(recipes::resign).boxed()),
    ("/etcdserverpb.Cluster/MemberList", "cluster/member/list", |it| it.unary(cluster::members).boxed()),
    ("/etcdserverpb.Maintenance/Status", "maintenance/status", |it| it.unary(cluster::status).boxed()),
    ("/etcdserverpb.Maintenance/Alarm", "maintenance/alarm", |it| it.unary(cluster::alarms).boxed()),
    ("/etcdserverpb.Maintenance/Defragment", "maintenance/defragment", |it| {
        it.unary(cluster::nothing).boxed()
    }),
    ("/etcdserverpb.Auth/AuthStatus", "auth/status", |it| it.unary(login::status).boxed()),
    ("/grpc.health.v1.Health/Watch", "health/watch", |it| it.streaming(probes::watch).boxed()),
];

/// The gRPC and JSON paths of the login call, which doesn't require authentication.
const LOGIN: [&str; 3] =
    ["/etcdserverpb.Auth/Authenticate", "/v3/auth/authenticate", "/v3beta/auth/authenticate"];

/// The gRPC and JSON path prefixes of the unsupported calls, each with advice on what to use instead.
const UNSUPPORTED: &[(&str, &str, &str)] = &[
    ("/etcdserverpb.Cluster/", "cluster/member/", "use `atomix member`"),
    (
        "/etcdserverpb.Auth/",
        "auth/",
        "set permissions with `atomix permit add`, and create passwords with `atomix permit token add`",
    ),
    ("/etcdserverpb.KV/RangeStream", "kv/rangestream", "use Range with a limit to read one page at a time"),
    ("/etcdserverpb.Maintenance/Snapshot", "maintenance/snapshot", "use `atomix backup`"),
    ("/etcdserverpb.Maintenance/MoveLeader", "maintenance/transfer-leadership", "use `atomix member`"),
    ("/etcdserverpb.Maintenance/Hash", "maintenance/hash", "use `atomix doctor`"),
    (
        "/etcdserverpb.Maintenance/Downgrade",
        "maintenance/downgrade",
        "to roll back, see the Upgrades page of the Atomix manual",
    ),
];

pub(super) fn router(shared: Arc<Shared>) -> Router {
    Router::new().fallback(answer).with_state(shared)
}

async fn answer(State(shared): State<Arc<Shared>>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let form = Form::of(&head.headers);
    let unknown = Peer::default();
    let peer = head.extensions.get().unwrap_or(&unknown);
    if let Some((_, probe)) = PROBES.iter().find(|(path, _)| *path == head.uri.path()) {
        return probes::answer(*probe, &shared, peer, &head.uri, body).await;
    }
    if LOGIN.contains(&head.uri.path()) {
        return match check(&head.method, &head.headers) {
            Ok(()) => {
                answer_unauthenticated(form, body, async |request| {
                    login::authenticate(&shared, peer, request).await
                })
                .await
            }
            Err(error) => form.refuse(error, false),
        };
    }
    let routed = async {
        let handler = find(form, head.uri.path())?;
        check(&head.method, &head.headers)?;
        let is_set = |name| head.headers.get(name).is_some_and(|value| value == "true");
        let needs_leader = is_set("hasleader") || is_set("grpc-metadata-hasleader");
        // Check for a leader first, because identifying the caller may have to wait for the cluster.
        if needs_leader {
            shared.cluster.require_leader().await?;
        }
        let caller = shared.callers.of(peer, login::token_in(&head.headers)).await?;
        Ok::<_, Status>((handler, CallContext::begin(shared, caller, needs_leader)?))
    };
    match routed.await {
        Ok((handler, call)) => handler(IncomingCall { call, form, body }).await,
        Err(error) => form.refuse(error, false),
    }
}

fn find(form: Form, path: &str) -> Result<Handler> {
    let name = match form {
        Form::Grpc => path,
        Form::Json => {
            let name = ["/v3/", "/v3beta/"]
                .iter()
                .find_map(|version| path.strip_prefix(version))
                .unwrap_or_default();
            // Older clients send lease calls to paths under `kv/`.
            name.strip_prefix("kv/").filter(|name| name.starts_with("lease/")).unwrap_or(name)
        }
    };
    let in_form = |method, json| if form == Form::Grpc { method } else { json };
    if let Some((.., handler)) = CALLS.iter().find(|(method, json, _)| in_form(*method, *json) == name) {
        return Ok(*handler);
    }
    let path = brief(path);
    Err(match UNSUPPORTED.iter().find(|(method, json, _)| name.starts_with(in_form(*method, *json))) {
        Some((.., remedy)) => {
            refusals::own(Code::Unimplemented, format!("{path} is not supported: {remedy}"))
        }
        None => {
            let code = if form == Form::Grpc { Code::Unimplemented } else { Code::NotFound };
            refusals::own(code, format!("{path} is not part of etcd's v3 API"))
        }
    })
}

fn check(method: &Method, headers: &HeaderMap) -> Result<()> {
    if method != Method::POST {
        return Err(refusals::own(Code::Unimplemented, "this API only accepts POST requests"));
    }
    // Reject requests from browsers, which send this header with every POST. Otherwise, any web page could
    // use its visitor's network access and client certificates to call this API.
    if headers.contains_key(ORIGIN) {
        return Err(refusals::own(
            Code::PermissionDenied,
            "requests with an `Origin` header are rejected because web pages can't use this API; call the \
             API from a server instead",
        ));
    }
    if headers.get("grpc-encoding").is_some_and(|encoding| encoding != "identity") {
        return Err(refusals::own(
            Code::Unimplemented,
            "compressed requests aren't supported: turn off compression in the client",
        ));
    }
    Ok(())
}

//! Gateways without a socket, for tests that run in virtual time.

use std::fmt::Debug;
use std::future::{Ready, ready};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::{Context, Poll};
use std::time::Duration;

use atomix::{Cluster, Replica};
use axum::Router;
use axum::body::{Body, BodyDataStream};
use axum::http::{Request, Uri};
use futures_util::StreamExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tokio::io::{DuplexStream, duplex};
use tokio::runtime::Builder;
use tokio::time::{Instant, timeout};
use tonic::transport::Endpoint;
use tower_service::Service;

use super::{Etcd, PATIENCE};
use crate::gateway::Backend;
use crate::wire::client::Client;
use crate::{Gateway, GatewayBuilder, register};

/// The URL that the gateways advertise. Nothing connects to it.
const URL: &str = "http://127.0.0.1:0";

pub(super) const OK: &str = "ok";
pub(super) const TIMED_OUT: &str = "14 etcdserver: request timed out";
pub(super) const NO_LEADER: &str = "14 etcdserver: no leader";

pub(super) const PUT: &str = r#"kv/put {"key": "YQ=="}"#;
pub(super) const RANGE: &str = r#"kv/range {"key": "YQ=="}"#;
pub(super) const LOCAL_RANGE: &str = r#"kv/range {"key": "YQ==", "serializable": true}"#;
pub(super) const WATCH: &str = r#"watch {"create_request": {"key": "YQ=="}}"#;

/// Checks each row in a separate runtime whose clock is paused, and then reports all the rows that failed.
pub(super) fn check_rows<R: Debug>(rows: impl IntoIterator<Item = R>, check: impl AsyncFn(&R)) {
    let mut failed = Vec::new();
    for row in rows {
        let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        if catch_unwind(AssertUnwindSafe(|| runtime.block_on(Box::pin(check(&row))))).is_err() {
            eprintln!("The failure above is in the row {row:?}");
            failed.push(row);
        }
    }
    assert!(failed.is_empty(), "these rows failed: {failed:?}");
}

/// Returns the result of a future and the virtual time that it took, in milliseconds.
///
/// The time is rounded to 20 ms, because each timer along the way rounds its own deadline up.
pub(super) async fn timed<T>(future: impl Future<Output = T>) -> (T, u64) {
    let start = Instant::now();
    let result = future.await;
    (result, (start.elapsed().as_millis() as u64 + 10) / 20 * 20)
}

pub(super) async fn sleep_ms(milliseconds: u64) {
    tokio::time::sleep(Duration::from_millis(milliseconds)).await;
}

/// A gateway, and a gRPC client that reaches it over an in-memory connection.
pub(super) struct TestGateway {
    pub(super) etcd: Etcd,
    /// For requests that aren't gRPC.
    pub(super) router: Router,
    _backend: Backend,
}

impl TestGateway {
    pub(super) fn at(replica: &Replica) -> TestGateway {
        TestGateway::of(Gateway::builder(replica))
    }

    pub(super) fn of(builder: GatewayBuilder) -> TestGateway {
        let (router, backend) = builder.start_backend(URL.into());
        let channel = Endpoint::from_static(URL).connect_with_connector_lazy(Connector(router.clone()));
        TestGateway { _backend: backend, etcd: Etcd(Client::new(channel)), router }
    }
}

/// Starts a cluster with a gateway at each server.
pub(super) async fn start<const N: usize>() -> (Cluster, [TestGateway; N]) {
    let cluster = Cluster::dev(N).registry(register).await.unwrap();
    let doors = std::array::from_fn(|server| TestGateway::at(cluster.replica(server).unwrap()));
    (cluster, doors)
}

/// Opens in-memory HTTP/2 connections to a router. Unlike direct calls, they have the flow control and the
/// cancellation that real clients get.
struct Connector(Router);

impl Service<Uri> for Connector {
    type Response = TokioIo<DuplexStream>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let (client, server) = duplex(1 << 20);
        let router = self.0.clone();
        let service =
            service_fn(move |request: Request<Incoming>| router.clone().call(request.map(Body::new)));
        tokio::spawn(
            http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(server), service),
        );
        ready(Ok(TokioIo::new(client)))
    }
}

/// A cluster with a gateway at one of its servers.
pub(super) struct World {
    pub(super) cluster: Cluster,
    /// The gateway's server, which is a follower unless it is the only one.
    pub(super) server: usize,
    pub(super) client: JsonClient,
    _backend: Backend,
}

impl World {
    pub(super) async fn start(servers: usize, settings: fn(GatewayBuilder) -> GatewayBuilder) -> World {
        let cluster = Cluster::dev(servers).registry(register).await.unwrap();
        let server = (cluster.leader().await.unwrap() + 1) % servers;
        let world = World::at(cluster, server, settings);
        // Let the gateway create the store and announce itself.
        sleep_ms(500).await;
        world
    }

    pub(super) fn at(
        cluster: Cluster,
        server: usize,
        settings: fn(GatewayBuilder) -> GatewayBuilder,
    ) -> World {
        let builder = settings(Gateway::builder(cluster.replica(server).unwrap()));
        let (router, backend) = builder.start_backend(URL.into());
        World { cluster, server, client: JsonClient { router, header: None }, _backend: backend }
    }

    /// Cuts the gateway and its server off, and waits until the server notices that it has no leader.
    pub(super) async fn lose_leader(&mut self) {
        let mut statuses = self.cluster.replica(self.server).unwrap().statuses();
        self.cluster.isolate(self.server).unwrap();
        timeout(PATIENCE, statuses.wait_for(|status| status.leader.is_none())).await.unwrap().unwrap();
        // Let the gateway see the same status.
        sleep_ms(1).await;
    }

    /// Reconnects the server, and waits until anything that is still on its way has taken effect.
    pub(super) async fn heal(&mut self) {
        self.cluster.heal(self.server).unwrap();
        sleep_ms(3_000).await;
    }
}

/// A client of the JSON API that calls the gateway's router directly.
///
/// A call is written as its path, a space and its body. A path without a leading slash is under `/v3/`.
#[derive(Clone)]
pub(super) struct JsonClient {
    router: Router,
    header: Option<(&'static str, String)>,
}

impl JsonClient {
    pub(super) fn with(&self, name: &'static str, value: &str) -> JsonClient {
        JsonClient { router: self.router.clone(), header: Some((name, value.into())) }
    }

    pub(super) fn requiring_leader(&self) -> JsonClient {
        self.with("hasleader", "true")
    }

    pub(super) async fn send(&self, path: &str, body: Body) -> Responses {
        let prefix = if path.starts_with('/') { "" } else { "/v3/" };
        let request = Request::post(format!("{prefix}{path}"));
        let request = self.header.iter().fold(request, |request, (name, value)| request.header(*name, value));
        let response = self.router.clone().call(request.body(body).unwrap());
        Responses(timeout(PATIENCE, response).await.unwrap().unwrap().into_body().into_data_stream())
    }

    pub(super) async fn open(&self, call: &str) -> Responses {
        let (path, body) = call.split_once(' ').unwrap_or((call, ""));
        self.send(path, body.to_owned().into()).await
    }

    /// Returns the outcome of a call's first response.
    pub(super) async fn outcome(&self, call: &str) -> String {
        outcome(&self.open(call).await.next().await)
    }

    /// Makes a call that must succeed, and returns its first response.
    pub(super) async fn ok(&self, call: &str) -> Value {
        let response = self.open(call).await.next().await;
        assert_eq!(outcome(&response), OK, "{call}");
        response
    }

    /// Makes a call that must succeed, and returns the revision in its response.
    pub(super) async fn revision(&self, call: &str) -> u64 {
        self.ok(call).await["header"]["revision"].as_str().unwrap().parse().unwrap()
    }
}

pub(super) struct Responses(BodyDataStream);

impl Responses {
    /// Returns the next response, which must be small enough to arrive in one piece.
    pub(super) async fn next(&mut self) -> Value {
        serde_json::from_slice(&timeout(PATIENCE, self.0.next()).await.unwrap().unwrap().unwrap()).unwrap()
    }
}

/// Returns an error's gRPC code and message, the reason why a probe failed, or [`OK`].
pub(super) fn outcome(response: &Value) -> String {
    match &response["error"] {
        Value::String(message) => format!("{} {message}", response["code"]),
        Value::Object(error) => format!("{} {}", error["grpc_code"], error["message"].as_str().unwrap()),
        _ => response["reason"].as_str().filter(|reason| !reason.is_empty()).unwrap_or(OK).into(),
    }
}

//! A cluster with a gateway, and a small HTTP client.
//!
//! A test should run in virtual time, with `#[tokio::test(start_paused = true)]`, so that the machine's load
//! can't affect it. The cluster then uses an in-memory network, and the client calls the gateway's router
//! directly. If a socket or a browser is your test's subject, leave the clock running, and both use TCP.

mod client;
mod samples;
mod virtual_time;

use std::time::Duration;

use atomix::{Atomix, Cluster, ClusterBuilder, ReplicaBuilder};
use atomix_http::{Gateway, GatewayBuilder, Limits};
use atomix_server::is_clock_paused;
use axum::Router;
use tokio::net::TcpListener;

pub(crate) use self::client::{Events, Http, Reply};
pub(crate) use self::samples::sample;
pub(crate) use self::virtual_time::{check_rows, sleep_ms, timed};

/// A cluster, a Rust client, and a gateway.
pub(crate) struct World {
    pub(crate) cluster: Cluster,
    pub(crate) atomix: Atomix,
    pub(crate) gateway: Gateway,
    pub(crate) http: Http,
}

impl World {
    pub(crate) async fn new(servers: usize) -> Self {
        Self::with(servers, |gateway| gateway).await
    }

    pub(crate) async fn with(
        servers: usize,
        settings: impl FnOnce(GatewayBuilder) -> GatewayBuilder,
    ) -> Self {
        Self::of(cluster(servers), settings).await
    }

    pub(crate) async fn of(
        cluster: ClusterBuilder,
        settings: impl FnOnce(GatewayBuilder) -> GatewayBuilder,
    ) -> Self {
        let (cluster, atomix) = start(cluster).await;
        let gateway = settings(Gateway::builder(&atomix).insecure()).build();
        let http = serve(gateway.router()).await;
        World { cluster, atomix, gateway, http }
    }

    /// Starts a gateway with other limits, for a test that depends on virtual time.
    pub(crate) async fn in_memory(cluster: ClusterBuilder, change: impl FnOnce(&mut Limits)) -> Self {
        assert!(is_clock_paused());
        let mut limits = Limits::default();
        change(&mut limits);
        Self::of(cluster, |gateway| gateway.limits(limits)).await
    }

    /// Starts another gateway, as another server would have it.
    pub(crate) async fn other_gateway(&self) -> Http {
        serve(Gateway::builder(&self.atomix).insecure().build().router()).await
    }
}

/// Returns the builder of a cluster whose timeouts suit the test's clock.
pub(crate) fn cluster(servers: usize) -> ClusterBuilder {
    // A test with several servers waits for their elections, so it keeps the default timeouts.
    let is_patient = servers == 1 && !is_clock_paused();
    Cluster::dev(servers).configure(move |_, server| if is_patient { patient(server) } else { server })
}

async fn start(cluster: ClusterBuilder) -> (Cluster, Atomix) {
    // A single server in virtual time defaults to a heartbeat that is so slow that healthy clients
    // sometimes reconnect, which would disturb the tests of outages.
    let quicken = |_, server: ReplicaBuilder| server.heartbeat(Duration::from_millis(100));
    let cluster = if is_clock_paused() { cluster.configure(quicken) } else { cluster };
    let cluster = cluster.await.unwrap();
    let atomix = cluster.client().await.unwrap();
    (cluster, atomix)
}

/// Makes a single server's timeouts so long that a busy machine doesn't reach them. It still elects itself
/// immediately.
pub(crate) fn patient(server: ReplicaBuilder) -> ReplicaBuilder {
    server
        .election_timeout(Duration::from_secs(10), Duration::from_secs(20))
        .session_timeouts(Duration::from_secs(30), Duration::from_hours(24))
}

/// Serves a router until the test ends. In virtual time, this needs no socket.
pub(crate) async fn serve(router: Router) -> Http {
    if is_clock_paused() {
        return Http::in_memory(router);
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let http = Http::new(listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, router).into_future());
    http
}

//! A cluster with a gateway, and a small HTTP client.

mod client;
mod samples;
mod virtual_time;

use std::net::SocketAddr;
use std::time::Duration;

use atomix::{Atomix, Cluster, ClusterBuilder};
use atomix_http::{Gateway, GatewayBuilder, Limits};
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
        Self::of(Cluster::dev(servers).await.unwrap(), settings).await
    }

    pub(crate) async fn of(
        cluster: Cluster,
        settings: impl FnOnce(GatewayBuilder) -> GatewayBuilder,
    ) -> Self {
        let atomix = cluster.client().await.unwrap();
        let gateway = settings(Gateway::builder(&atomix)).build();
        let http = serve(gateway.router()).await;
        World { cluster, atomix, gateway, http }
    }

    /// Starts a cluster and a gateway without any sockets, for a test that runs in virtual time.
    pub(crate) async fn in_memory(cluster: ClusterBuilder, change: impl FnOnce(&mut Limits)) -> Self {
        // A single server in virtual time defaults to a heartbeat that is so slow that healthy clients
        // sometimes reconnect, which would disturb the tests of outages.
        let cluster = cluster.configure(|_, server| server.heartbeat(Duration::from_millis(100)));
        let cluster = cluster.await.unwrap();
        let atomix = cluster.client().await.unwrap();
        let mut limits = Limits::default();
        change(&mut limits);
        let gateway = Gateway::builder(&atomix).limits(limits).build();
        World { http: Http::in_memory(gateway.router()), cluster, atomix, gateway }
    }

    /// Starts another gateway, as another server would have it.
    pub(crate) async fn other_gateway(&self) -> Http {
        serve(Gateway::builder(&self.atomix).build().router()).await
    }
}

/// Serves a router until the test ends.
pub(crate) async fn serve(router: Router) -> Http {
    serve_at(TcpListener::bind("127.0.0.1:0").await.unwrap(), router)
}

/// Does the same with a given listener.
pub(crate) fn serve_at(listener: TcpListener, router: Router) -> Http {
    let address: SocketAddr = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, router).into_future());
    Http::new(address)
}

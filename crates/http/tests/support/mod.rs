//! A cluster with a gateway, and a small HTTP client.

mod client;
mod samples;

use std::net::SocketAddr;

use atomix::{Atomix, Cluster};
use atomix_http::{Gateway, GatewayBuilder};
use axum::Router;
use tokio::net::TcpListener;

pub(crate) use self::client::{Http, Reply};
pub(crate) use self::samples::sample;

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

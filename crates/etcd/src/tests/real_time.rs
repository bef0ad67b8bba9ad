//! Gateways that listen on a socket, and therefore run in real time.

use std::net::TcpListener;

use atomix::ReplicaBuilder;

use super::*;
use crate::GatewayBuilder;

/// A gateway that listens on a socket, and a client of it.
pub(super) struct Listening {
    pub(super) gateway: Gateway,
    pub(super) etcd: Etcd,
}

impl Listening {
    /// Starts a single server with a gateway.
    pub(super) async fn start() -> (Cluster, Listening) {
        let cluster = single_server().await;
        let door = Listening::of(Gateway::builder(cluster.replica(0).unwrap()));
        (cluster, door)
    }

    pub(super) fn of(builder: GatewayBuilder) -> Listening {
        let gateway = builder.start(listener()).unwrap();
        let channel = Endpoint::from_shared(gateway.url()).unwrap().connect_lazy();
        Listening { etcd: Etcd(Client::new(channel)), gateway }
    }
}

pub(super) async fn single_server() -> Cluster {
    Cluster::dev(1).registry(register).configure(|_, server| patient(server)).await.unwrap()
}

/// Gives a single server timeouts that a busy machine doesn't reach. It still elects itself immediately.
pub(super) fn patient(server: ReplicaBuilder) -> ReplicaBuilder {
    server
        .election_timeout(Duration::from_secs(10), Duration::from_secs(20))
        .session_timeouts(Duration::from_secs(30), Duration::from_hours(24))
}

pub(super) fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").unwrap()
}

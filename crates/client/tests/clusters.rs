//! Tests a client whose server list contains servers from different clusters.

use std::sync::Arc;
use std::time::Duration;

use crate::support::{Script, Server, options};
use atomix_client::{Client, ClientError, status, with_relays};
use atomix_protocol::client::ClientResponse;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, OLDEST_LEVEL, Role};
use atomix_protocol::{Address, ClusterId, GroupId};
use atomix_transport::{Listener, MemoryNetwork, Transport};

/// Starts one server in each of these clusters, and one that accepts connections but never responds.
async fn servers(clusters: &[(&str, u128)]) -> (MemoryNetwork, Box<dyn Listener>) {
    let network = MemoryNetwork::new();
    for (address, cluster) in clusters {
        Server::start_in(ClusterId(*cluster), &network, address, Script::Echo).await;
    }
    let frozen = network.listen("frozen").await.expect("the address is free");
    (network, frozen)
}

#[tokio::test]
async fn servers_of_different_clusters_are_refused_by_name() {
    let (network, _frozen) = servers(&[("a", 1), ("b", 2), ("c", 2)]).await;
    // The client begins with a random server, so the test repeats.
    for _ in 0..10 {
        let options = options(&["a", "down", "b", "frozen", "c"]);
        let refused = Client::connect(options, Arc::new(network.clone())).await.expect_err("two clusters");
        let ClientError::DifferentClusters(different) = &refused else { panic!("{refused}") };
        let mut clusters = different.clusters().clone();
        clusters.values_mut().for_each(|servers| servers.sort());
        let address = Address::from;
        let expected = [(ClusterId(1), vec![address("a")]), (ClusterId(2), vec![address("b"), address("c")])];
        assert_eq!(clusters, expected.into(), "{refused}");
    }
}

#[tokio::test]
async fn a_server_that_is_down_or_silent_fails_no_client() {
    let (network, _frozen) = servers(&[("a", 1), ("b", 1)]).await;
    let options = options(&["down", "a", "frozen", "b"]);
    Client::connect(options, Arc::new(network)).await.expect("connected");
}

#[tokio::test]
async fn a_client_that_names_its_cluster_is_not_refused() {
    let (network, _frozen) = servers(&[("a", 1), ("b", 2)]).await;
    for cluster in [1, 2] {
        let mut options = options(&["a", "b"]);
        options.cluster = Some(ClusterId(cluster));
        Client::connect(options, Arc::new(network.clone())).await.expect("connected");
    }
}

/// Starts a server that responds to handshakes and status requests like a release with this feature level.
async fn server_of_level(feature_level: u32) -> MemoryNetwork {
    let network = MemoryNetwork::new();
    let mut listener = network.listen("old").await.expect("the address is free");
    tokio::spawn(async move {
        while let Ok(mut connection) = listener.accept().await {
            let mut frames = Vec::new();
            'open: while connection.receiver.receive(&mut frames).await == Ok(true) {
                for frame in frames.drain(..) {
                    let answer = match Frame::decode(&frame) {
                        Ok(Frame::Hello(hello)) => {
                            Frame::Hello(Hello { feature_level, role: Role::Server, ..hello })
                        }
                        Ok(Frame::Nameplate(_)) if feature_level >= 7 => continue,
                        Ok(Frame::Nameplate(_)) | Err(_) => break 'open,
                        Ok(_) => Frame::Response(ClientResponse::Status(Box::default())),
                    };
                    _ = connection.sender.send(&mut vec![answer.encode(GroupId::DEFAULT)]).await;
                }
            }
        }
    });
    network
}

#[tokio::test(start_paused = true)]
async fn i5_a_client_rejects_an_old_server_and_says_what_to_do() {
    let servers = ["old".into()];
    let ask = async |network| {
        status(with_relays(Arc::new(network), &servers), &servers[0], Duration::from_secs(20)).await
    };
    ask(server_of_level(OLDEST_LEVEL).await).await.expect("a supported server");
    for (level, version) in [(1, "a version before 0.1.4"), (7, "Atomix 0.1.4"), (9, "Atomix 0.1.6")] {
        let network = server_of_level(level).await;
        let session = Client::connect(options(&["old"]), Arc::new(network.clone())).await;
        for error in [session.expect_err("no session"), ask(network).await.expect_err("no status")] {
            let text = error.to_string();
            assert!(text.contains(version) && text.contains("0.2.0 or later"), "{text}");
        }
    }
}

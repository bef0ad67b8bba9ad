//! Tests a client that reaches its cluster through a tunnel, while a different cluster in the client's own
//! network uses the same addresses.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use atomix::admin::{ManageAction, ManageOutcome, manage_over};
use atomix::{Cluster, Transport, cluster_status_over, with_relays};
use atomix_transport::{Connection, Listener, TransportError};

const TUNNEL: &str = "tunnel";

struct Tunnel {
    far: Arc<dyn Transport>,
    /// The server in the far network at which the tunnel ends.
    end: String,
    near: Arc<dyn Transport>,
}

#[async_trait]
impl Transport for Tunnel {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        if address == TUNNEL { self.far.connect(&self.end).await } else { self.near.connect(address).await }
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        self.near.listen(address).await
    }
}

#[tokio::test(start_paused = true)]
async fn s17_no_request_goes_to_another_cluster_at_the_members_addresses() {
    let far = Cluster::dev(3).await.expect("the cluster starts");
    let near = Cluster::dev(3).await.expect("the cluster starts");
    let end = far.addresses()[(far.leader().await.expect("a leader") + 1) % 3].to_string();
    let tunnel: Arc<dyn Transport> = Arc::new(Tunnel { far: far.transport(), end, near: near.transport() });

    let client = near.client_builder().transport(tunnel.clone()).connect(TUNNEL).await.expect("a session");
    client.long("/count").await.expect("opened").add_and_get(1).await.expect("added");
    let inside = far.client().await.expect("a session");
    assert!(inside.exists("/count").await.expect("an answer").is_some());

    let transport = with_relays(tunnel.clone(), TUNNEL);
    let entrance = cluster_status_over(transport.clone(), TUNNEL).await.expect("a status");
    for member in &entrance.members {
        let status = cluster_status_over(transport.clone(), member.client_address.clone()).await;
        assert_eq!(status.expect("a status").incarnation, member.incarnation);
    }

    // `atomix member` lists the members behind the address that its user has given.
    for servers in [vec![TUNNEL.into()], [vec![TUNNEL.into()], far.addresses()].concat()] {
        let preview = ManageAction::Plan(Default::default());
        let outcome = manage_over(tunnel.clone(), servers, preview, Duration::from_secs(60)).await;
        let Ok(ManageOutcome::Planned(plan)) = outcome else { panic!("{outcome:?}") };
        assert_eq!(Some(plan.configuration.cluster), entrance.cluster);
    }
}

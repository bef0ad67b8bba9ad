//! Checks that a client that is given a cluster name connects only to a cluster with that name.

use std::time::Duration;

use atomix::Cluster;
use atomix::guests::{Guest, Reception};

#[tokio::test(start_paused = true)]
async fn a_named_client_and_its_guests_connect_only_to_that_name() {
    let named = Cluster::dev(1).configure(|_, server| server.cluster_name("shop")).await.unwrap();
    let unnamed = Cluster::dev(1).await.unwrap();
    named.client().await.unwrap();
    named.client_builder().cluster_name(" Shop\n").connect(named.addresses()).await.unwrap();
    named.replica(0).unwrap().atomix().exists("/a").await.unwrap();

    for (cluster, cause) in [(&named, "is named `shop`, not `mail`"), (&unnamed, "has no name")] {
        let own = cluster.client_builder().cluster_name("mail");
        let reception = Reception::new(own.clone(), cluster.addresses()).unwrap();
        for builder in [own, reception.builder(&Guest::Anonymous).unwrap()] {
            let connecting = builder.connect_timeout(Duration::from_secs(1)).connect(cluster.addresses());
            let error = connecting.await.unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}

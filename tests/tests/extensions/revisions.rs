//! Tests a rolling upgrade that fixes a custom resource's code after the resource panicked (M5).

use std::time::Duration;

use atomix::{Cluster, Index, ResourceError, Resumed};
use atomix_tests::ClusterExt as _;
use tokio::sync::watch;

/// The first release of a program, and the second, in which the cause of the panic is fixed.
macro_rules! release {
    ($name:ident, $revision:literal, $divide:ident) => {
        mod $name {
            use atomix::resource::prelude::*;
            use serde::{Deserialize, Serialize};

            /// A sum that can be shared.
            #[derive(Clone, Debug, Default, Serialize, Deserialize)]
            pub(super) struct Share(u64);

            #[resource(kind = "test/share", handle = pub(super) DistributedShare, revision = $revision)]
            impl Share {
                #[command(1)]
                fn add(&mut self, amount: u64) -> u64 {
                    self.0 += amount;
                    self.0
                }

                #[command(2)]
                fn split(&mut self, among: u64) -> u64 {
                    self.0 += 1;
                    self.0 = super::$divide(self.0, among);
                    self.0
                }
            }
        }
    };
}

fn divide(sum: u64, among: u64) -> u64 {
    sum / among
}

fn divide_if_possible(sum: u64, among: u64) -> u64 {
    sum.checked_div(among).unwrap_or(sum)
}

release!(first, 1, divide);
release!(second, 2, divide_if_possible);

/// Starts servers with the first release. Once the sender has `true`, a server starts with the second.
async fn start(servers: usize) -> (Cluster, watch::Sender<bool>) {
    let (upgrade, is_upgraded) = watch::channel(false);
    let builder = Cluster::dev(servers).configure(move |_, server| {
        if *is_upgraded.borrow() {
            server.registry(|registry| registry.with::<second::Share>())
        } else {
            server.registry(|registry| registry.with::<first::Share>())
        }
    });
    (builder.await.expect("the cluster starts"), upgrade)
}

#[tokio::test(start_paused = true)]
async fn a_stopped_resource_does_nothing_until_it_is_resumed() {
    for servers in [1, 3] {
        let (mut cluster, upgrade) = start(servers).await;
        let atomix = cluster.client().await.expect("it connects");
        let share: first::DistributedShare = atomix.get("/share").await.expect("it opens");
        assert_eq!((share.add(10).await, share.add(10).await), (Ok(10), Ok(20)));
        let Err(ResourceError::Stopped(reason)) = share.split(0).await else { panic!("it goes on") };
        assert!(reason.contains("divide by zero"), "{reason}");
        assert_eq!(share.add(5).await, Err(ResourceError::Stopped(reason.clone())));
        for server in 0..servers {
            // A server that is replaced before it has applied the refused call would apply it with the new
            // code. No upgrade is that quick.
            let mut statuses = cluster.running(server).statuses();
            let snapshot = statuses.wait_for(|status| status.snapshot_index > Index::ZERO).await;
            drop(snapshot.expect("the server runs"));
        }

        upgrade.send_replace(true);
        for server in 0..servers {
            cluster.stop(server).await.expect("the server had not failed");
            cluster.start_stopped().await;
            assert_eq!(share.add(5).await, Err(ResourceError::Stopped(reason.clone())), "server {server}");
        }
        assert_eq!(atomix.resume("/share").await, Ok(Resumed::Resumed));
        assert_eq!(share.add(5).await, Ok(25), "no refused call was applied");
    }
}

#[tokio::test(start_paused = true)]
async fn m5_a_server_that_was_down_during_a_panic_does_not_apply_it_with_fixed_code() {
    let (mut cluster, upgrade) = start(3).await;
    let atomix = cluster.client().await.expect("it connects");
    let share: first::DistributedShare = atomix.get("/share").await.expect("it opens");
    assert_eq!(share.add(10).await, Ok(10));
    cluster.stop(2).await.expect("the server had not failed");
    assert!(matches!(share.split(0).await, Err(ResourceError::Stopped(_))));
    tokio::time::sleep(Duration::from_secs(5)).await;

    upgrade.send_replace(true);
    cluster.start_stopped().await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let installed = [0, 1, 2].map(|server| cluster.running(server).status().counters.snapshots_installed);
    assert_eq!(installed, [0, 0, 1]);
}

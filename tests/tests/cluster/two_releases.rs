//! Tests a rolling upgrade of an application with embedded servers, in which the types of its stored values
//! change.

use std::fmt::Debug;

use atomix::{Cluster, DistributedMap, MapError};
use atomix_tests::ClusterExt as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

mod first {
    use super::*;

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    pub(super) struct Order {
        pub(super) id: u32,
        pub(super) item: String,
        pub(super) note: Option<String>,
        pub(super) state: State,
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    pub(super) enum State {
        Open,
        Shipped { by: String },
    }
}

/// The fields have another order, `note` is gone, `urgent` is new, and so is a variant in the middle.
mod second {
    use super::*;

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    pub(super) struct Order {
        pub(super) state: State,
        #[serde(default)]
        pub(super) urgent: bool,
        pub(super) item: String,
        pub(super) id: u32,
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    pub(super) enum State {
        Open,
        Packed(u8),
        Shipped { by: String },
    }
}

fn of_first(id: u32) -> first::Order {
    let state = first::State::Shipped { by: format!("ship {id}") };
    first::Order { id, item: "tea".into(), note: None, state }
}

fn of_second(id: u32) -> second::Order {
    let state = second::State::Shipped { by: format!("ship {id}") };
    second::Order { id, item: "tea".into(), urgent: false, state }
}

async fn orders<T: Serialize + DeserializeOwned + Send>(
    cluster: &Cluster,
    server: usize,
) -> DistributedMap<u32, T> {
    cluster.running(server).atomix().map("/orders").await.expect("opens")
}

/// A server's program writes one order and reads all.
async fn use_map<T>(cluster: &Cluster, server: usize, id: u32, order: fn(u32) -> T)
where
    T: Serialize + DeserializeOwned + Send + Sync + PartialEq + Debug,
{
    let map = orders(cluster, server).await;
    map.put(&id, &order(id)).await.expect("done");
    for id in 0..=id {
        assert_eq!(map.get(&id).await.expect("readable"), Some(order(id)), "server {server}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_release_reads_what_the_other_wrote() {
    let mut cluster = Cluster::dev(3).await.expect("the cluster starts");
    let mut id = 0;
    for upgraded in 0..=3 {
        for server in 0..3 {
            if server < upgraded {
                use_map(&cluster, server, id, of_second).await;
            } else {
                use_map(&cluster, server, id, of_first).await;
            }
            id += 1;
        }
        if upgraded < 3 {
            cluster.stop(upgraded).await.expect("the server had not failed");
            cluster.start_stopped().await;
        }
    }
}

/// The first release has no such variant: it can't read this order, and reads all others.
#[tokio::test(start_paused = true)]
async fn a_value_that_only_one_release_knows_is_an_error_of_that_entry() {
    let cluster = Cluster::dev(1).await.expect("the cluster starts");
    let old = orders::<first::Order>(&cluster, 0).await;
    let new = orders::<second::Order>(&cluster, 0).await;
    new.put(&1, &second::Order { state: second::State::Packed(3), ..of_second(1) }).await.expect("done");
    new.put(&2, &of_second(2)).await.expect("done");
    let Err(MapError::Unreadable(unreadable)) = old.get(&1).await else { panic!("it has no such variant") };
    assert_eq!(unreadable.key(), "1");
    assert_eq!(
        unreadable.reason().to_string(),
        "in the field `state`: unknown variant, expected one of `Open`, `Shipped`"
    );
    assert_eq!(old.get(&2).await.expect("readable"), Some(of_first(2)));
}

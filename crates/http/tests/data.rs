//! Maps, values, numbers and topics.

use atomix::DistributedMap;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::support::World;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Price {
    cents: u32,
    note: Option<String>,
}

#[tokio::test]
async fn a_map_is_shared_with_rust() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let prices: DistributedMap<String, Price> = atomix.map("/shop/prices").await.unwrap();
    prices.put("tea", &Price { cents: 300, note: None }).await.unwrap();
    assert_eq!(
        http.get("/v1/maps/entry/shop/prices?key=tea").await.ok(),
        json!({"cents": 300, "note": null})
    );

    let put = http.put("/v1/maps/entry/shop%2Fprices?key=caf%C3%A9+au%2Flait", r#"{"cents": 4}"#).await;
    let entry = prices.get_versioned("café au/lait").await.unwrap().unwrap();
    assert_eq!((put.status, put.header("etag")), (201, &*format!("\"{}\"", entry.version)));
    assert_eq!(entry.value, Price { cents: 4, note: None });
}

//! A client that writes and reads a map. Its manifest enables only the `maps` and `tcp` features.
//!
//! ```text
//! cargo run -p example-map-client -- 127.0.0.1:8701 127.0.0.1:8702 127.0.0.1:8703
//! ```

use atomix::{Atomix, DistributedMap};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), atomix::Error> {
    let atomix = Atomix::connect(Vec::from_iter(std::env::args().skip(1))).await?;
    let stock: DistributedMap<String, u32> = atomix.map("/stock").await?;
    stock.put("apples", &5).await?;
    assert_eq!(stock.get("apples").await?, Some(5));
    atomix.close().await
}

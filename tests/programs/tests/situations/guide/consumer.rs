use std::io;

use atomix::shards::{Departure, Shard};
use atomix::{Atomix, Error};

/// Each instance runs this until `stop` resolves. `consume` does one batch of a shard from an offset, and
/// returns the next offset.
pub(crate) async fn serve<F: Future<Output = io::Result<u64>> + Send>(
    atomix: &Atomix,
    (name, address, release): (&str, String, &str),
    consume: impl Fn(String, u64) -> F + Clone + Send + 'static,
    stop: impl Future<Output = Departure>,
) -> Result<(), Error> {
    let shards = atomix.shards::<String>("/orders", 16).await?;
    let offsets = atomix.map::<String, u64>("/offsets").await?;
    let handler = move |shard: Shard| async move {
        let key = shard.id().to_string();
        let mut offset = offsets.get(&key).await?.unwrap_or(0);
        while !shard.is_stopping() {
            offset = consume(key.clone(), offset).await?;
            offsets.fenced(&shard).put(&key, &offset).await?; // refused once the shard has moved
        }
        Ok(())
    };
    Ok(shards.member(name, &address).release(release).run_spawned_until(stop, handler).await?)
}

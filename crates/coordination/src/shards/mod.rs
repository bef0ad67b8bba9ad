//! Shards of work, spread over the members of a service.
//!
//! **A shard has at most one valid owner.** It moves only after its owner has given it back, or after the
//! owner's session has ended. Each grant has its own fencing token, which is greater than all earlier ones.
//!
//! **The spread is even.** At rest, the numbers of shards of two members differ by at most one. A member that
//! joins takes only its share, and the shards of a member that leaves are the only ones that move. A
//! [deployment](ShardMember::release) can put the balance off, so that each shard moves once.
//!
//! **A restart moves nothing.** A member has a name. When its process ends, its shards wait for a
//! [grace period](ShardMember::grace). A process that joins with the same name gets them.
//!
//! **An unhealthy member loses its shards.** A shard whose handler or process keeps failing gets a trial at a
//! sound member, and stays for a while if it runs there. If it fails there too, it returns, and `atomix doctor`
//! names it. A member that hangs during a hand-over loses its [session](ShardMember::stop_timeout).
//!
//! **A name has one active process.** A second process with the name is a standby. It takes over when the
//! first one has gone.
//!
//! **An owner can believe that it owns a shard that has moved**, for example if it was paused. So pass the
//! [`Shard`] or its token along with each effect, and have it checked there: by a
//! [`fencing`](atomix_resource::fencing) handle, or by one [`Fence`](crate::Fence) for each shard.
#![doc = example!(r#"
use atomix_coordination::shards::Departure;

let shards = DistributedShards::<String>::open(&session, "/orders", 16).await?;
let member = shards.member("web-1", &"10.0.0.7:80".to_owned());
let stop = async {
    // Any client can find the owner of a key.
    let table = shards.table().await.expect("the cluster answers");
    while table.owner_of("order-4711").is_none() {
        table.changed().await.expect("the shards exist");
    }
    Departure::HandOver
};
member.run_spawned_until(stop, async |shard| {
    // Work on the shard, until it has to move.
    shard.stopping().await;
    Ok(())
}).await?;
"#)]

mod error;
mod handle;
mod layout;
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::error::ShardsError;
pub use self::handle::DistributedShards;
pub use self::handle::member::{HandlerResult, ShardMember};
pub use self::handle::owner::ShardOwner;
pub use self::handle::shard::Shard;
pub use self::handle::table::ShardTable;
pub use self::layout::{Layout, ShardId};
pub use self::op::{Departure, Inspection, MemberStatus, Presence, ShardsRefusal};
pub use self::state::Shards;

/// Maximum number of shards at one path.
#[doc(alias = "MAX_SHARDS")]
pub const MOST_SHARDS: u32 = 16_384;
/// Maximum number of members at one path, including those whose grace period runs. Each may have a standby.
#[doc(alias = "MAX_MEMBERS")]
pub const MOST_MEMBERS: usize = 1_024;
/// Maximum length of the name of a shard or a member, in bytes.
pub const NAME_BYTES: usize = 256;
/// Maximum bytes of the names of all shards together. One event can name all of them.
pub const LAYOUT_BYTES: usize = 512 << 10;
/// Maximum size of the encoded data of a member, in bytes. One reply has the data of all members.
pub const DATA_BYTES: usize = 2 << 10;

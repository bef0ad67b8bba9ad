//! Shards, which divide long-running work among the instances of a service.
//!
//! Each instance joins as a named member, and Atomix runs your handler once for each shard that the member
//! owns. Any client can look up the owner of a shard.
//!
//! # Ownership
//!
//! A shard has at most one valid owner. It moves to another member only after its owner releases it or the
//! owner's session ends. Each time a shard is acquired, it gets a new fencing token that is higher than all
//! earlier ones.
//!
//! A process can still believe that it owns a shard that has moved, for example because it was paused. You
//! should therefore send the [`Shard`] or its token with every write, and have the receiver check it. For
//! data in Atomix, write through a [fenced handle](atomix_resource::fencing). An external store must keep a
//! separate [`Fence`](crate::Fence) for each shard.
//!
//! # Balancing
//!
//! Once the members are stable, each of them owns the same number of shards, give or take one. A member that
//! joins takes only its share. When a member leaves, only its own shards move. During a [rolling
//! deployment](ShardMember::release), rebalancing can be postponed so that each shard moves only about once.
//!
//! # Restarts and standby processes
//!
//! Restarting a process doesn't move its shards. When the process exits, its shards are reserved for a [grace
//! period](ShardMember::grace), and a process that joins under the same member name in that time gets them
//! back.
//!
//! Each member name has at most one active process. A second process that joins under the same name becomes a
//! standby, and takes over when the first one is gone.
//!
//! # Unhealthy members
//!
//! If a shard's handler or process keeps failing, the cluster moves the shard to a healthy member as a test.
//! If the shard works there, it remains there for a while. If it fails there too, it moves back, and `atomix
//! doctor` reports it.
//!
//! A member that hangs when it is asked to give up a shard loses its session, as described for
//! [`ShardMember::stop_timeout`].
//!
//! The cluster also limits how many shards an instance in a crash loop can tie up. For those rules, see the
//! Shards page of the guide (`docs/guide/shards.md`).
//!
//! # Example
#![doc = example!(r#"
use atomix_coordination::shards::Departure;

let shards = DistributedShards::<String>::open(&session, "/orders", 16).await?;
let member = shards.member("web-1", &"10.0.0.7:80".to_owned());
let stop = async {
    // Any client can find the owner of a key.
    let table = shards.table().await.expect("the cluster answers");
    while table.owner_of("order-4711").expect("the shards exist").is_none() {
        table.changed().await.expect("the shards exist");
    }
    Departure::HandOver
};
member.run_spawned_until(stop, async |shard| {
    // A real handler would work on the shard until it is asked to stop.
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

/// The maximum number of shards at one path.
#[doc(alias = "MAX_SHARDS")]
pub const MOST_SHARDS: u32 = 16_384;
/// The maximum number of members at one path, including absent members that are in their grace period.
///
/// The limit on processes is twice as high, so every member can have a standby.
#[doc(alias = "MAX_MEMBERS")]
pub const MOST_MEMBERS: usize = 1_024;
/// The maximum length of a shard's or member's name, in bytes.
pub const NAME_BYTES: usize = 256;
/// The maximum combined length of all shard names in a layout, in bytes.
///
/// A single event may have to list all of the names.
pub const LAYOUT_BYTES: usize = 512 << 10;
/// The maximum size of a member's encoded data, in bytes.
///
/// A single response may have to contain the data of all members.
pub const DATA_BYTES: usize = 2 << 10;

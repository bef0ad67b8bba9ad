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
//! A *share* is the number of shards divided by the number of running members. However many others join or
//! crash, a member that keeps running gets its share, rounded down, within two minutes plus two session
//! timeouts. The shards of a member that has run for two session timeouts never go to a member that would
//! then have more than two shares. A leader change restarts those timeouts, and both limits leave out shards
//! that are reserved for a restart or being tested on another member.
//!
//! There are no weights or zones. The cluster treats all shards as equally expensive, and all members as
//! equally capable.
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
//! A shard is tested after three failures that span at least 5 seconds, each within a minute of the previous
//! one. A restart counts as a failure of all of the member's shards, so they are tested in small batches, and
//! a batch that fails is reported as a whole. Errors from a full Atomix quota, disk or queue don't count. The
//! cluster forgets a member's failures when the member restarts with another [release](ShardMember::release),
//! hands off its shards, is removed, or outlasts its grace period.
//!
//! A member that hangs when it is asked to give up a shard loses its session, as described for
//! [`ShardMember::stop_timeout`].
//!
//! # Crash loops
//!
//! An instance that keeps crashing could collect a share under each new name. The cluster detects a *crash
//! loop* when a process exits *early* without a handoff, and a name that joined after that exit does the
//! same. Early means within two minutes plus the grace period and two session timeouts, which is 140 seconds
//! by default. The loop ends once that much time passes without an early exit.
//!
//! During a loop, a new name *waits* until it has run for two session timeouts, and is shown as suspended.
//! Instances of the longest-running version don't wait, unless that version had one of the exits. Members
//! without a release all count as one version.
//!
//! - No shards are taken from other members for a waiting member. However, if all running members are
//!   waiting, they divide the shards evenly.
//! - When a member that isn't waiting leaves, its shards go to the others that aren't waiting, until each has
//!   two shares. The waiting members get the rest.
//! - A waiting member has no grace period.
//! - When its wait ends, a member gets shards as if it had just joined, and the names that exited early lose
//!   the rest of their grace periods.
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
#[doc(hidden)]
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
#[doc(hidden)]
pub use self::state::ERROR_BYTES;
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

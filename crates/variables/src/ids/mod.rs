//! A generator of IDs that are unique across the cluster.
//!
//! No two calls ever return the same ID, even if they come from different clients or different generators in
//! the cluster. This remains true after the cluster restarts or is restored from a backup. A new cluster
//! starts its IDs from the clock, so it normally doesn't repeat those of a cluster that it replaces.
//!
//! The IDs that one client gets from one generator always increase, even if the client uses several handles.
//! They aren't consecutive, so you should expect gaps.
//!
//! Generating IDs is cheap, because a client reserves a block of 4,096 IDs with a single write and then hands
//! them out without contacting the cluster.
//!
//! After a restore, IDs are larger than 2^53, so JavaScript can't represent them exactly as numbers. You
//! should therefore encode IDs as strings in JSON.
#![doc = example!(r#"
let orders = DistributedIdGenerator::open(&session, "/orders").await?;
assert!(orders.next_id().await? < orders.next_id().await?);
"#)]

mod handle;
#[doc(hidden)]
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::handle::DistributedIdGenerator;
pub use self::state::Ids;

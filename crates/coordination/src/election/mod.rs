//! A leader election, which picks one of several candidates as the leader.
//!
//! The elected leader is an instance of your application. It is unrelated to the cluster's Raft leader.
//!
//! # Candidates
//!
//! A client becomes a candidate by calling [`DistributedLeaderElection::on_election`], and can be elected
//! once that call completes. Candidates are elected in the order in which they registered. An election has
//! the same [exceptions to this order](crate::lock#acquiring-and-releasing) as a lock, and you can also
//! change the order with [`DistributedLeaderElection::promote`].
//!
//! When the leader resigns, closes its session or lets its session expire, the next candidate is elected in
//! the same log entry that removes the leader.
//!
//! A candidate can attach data, such as its address, with [`DistributedLeaderElection::on_election_with`].
//! Any client can then read or watch the leader together with its data.
//!
//! The cluster removes an election automatically once it has no candidates and no client has it open.
//!
//! # Epochs and fencing
//!
//! Each leadership has a [`Leadership::epoch`], which is higher than the epochs of all earlier leaders of the
//! same election. The epoch is the leader's fencing token.
//!
//! A client can still believe that it is the leader after it was replaced, for example because it was paused.
//! [`Leadership::run`] cancels the leader's work as soon as the client can detect the loss, and
//! [`DistributedLeaderElection::is_leader`] asks the cluster. However, a write can arrive late even after
//! such a check, so only [`fencing`](atomix_resource::fencing) keeps your data safe:
//!
//! - For a map in Atomix, you should write through `map.fenced(&leadership)`.
//! - For an external store, you should send the epoch with each request. The store must check it, as a
//!   [`Fence`](crate::Fence) does.
//!
//! # Example
#![doc = example!(r#"
// Become a candidate, and then wait until this client is elected.
let mut elections = election.on_election().await?;
let leadership = elections.next().await?;
let work = leadership.run(async { /* work that only the leader does */ });
work.await?;
// Dropping the guard would also resign. To become a candidate again, call `next`.
leadership.resign().await?;
"#)]

mod data;
mod handle;
#[doc(hidden)]
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::handle::DistributedLeaderElection;
pub use self::handle::candidacy::Elections;
pub use self::handle::leaders::{LeaderWatch, LeaderWithData};
pub use self::op::{Inspection, Leader};
pub use self::state::Election;
pub use crate::guard::Leadership;

/// The maximum size of a candidate's encoded data, in bytes.
pub const DATA_BYTES: usize = 16 << 10;

//! A leader election: one leader among the candidates, in the whole cluster.
//!
//! **Candidates lead in the order of their registration.** [`DistributedLeaderElection::on_election`]
//! registers a client. When it completes, the client can be elected. If the leader resigns, closes its
//! session, or is silent for the session's timeout, the next candidate is elected in the same entry of the
//! log.
//!
//! **The epoch is the leader's fencing token.** [`Leadership::epoch`] is unique, and greater than the epochs
//! of all earlier leaders of the cluster.
//!
//! **A candidate can carry data**, such as its address: see [`DistributedLeaderElection::on_election_with`].
//! Any client can read and follow the leader with its data.
//!
//! **A client can believe that it leads after it was replaced**, for example if it was paused.
//! [`Leadership::run`] drops the leader's work as soon as the client can know of the loss.
//! [`DistributedLeaderElection::is_leader`] checks with the cluster. But a write can arrive after any such
//! check, so only [`fencing`](atomix_resource::fencing) is safe. Write to a map through
//! `map.fenced(&leadership)`. Send the epoch to an external store, and check it there, as a
//! [`Fence`](crate::Fence) does.
#![doc = example!(r#"
let mut elections = election.on_election().await?; // registered: this client can be elected from here on
let leadership = elections.next().await?;          // this client leads
let work = leadership.run(async { /* work that only the leader does */ });
work.await?;
leadership.resign().await?;                        // or drop it; `next` registers again
"#)]

mod data;
mod handle;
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

/// Maximum size of the encoded data of a candidate, in bytes.
pub const DATA_BYTES: usize = 16 << 10;

//! Ids: numbers that are given out once.
//!
//! No two calls get the same id, in any client and from any generator of the cluster, also after a restart or
//! a restored backup. The ids that one client gets from one generator ascend, through all its handles. There
//! are gaps.
//!
//! A client reserves 4,096 ids with one entry of the log, and gives them out without asking the cluster.
//!
//! After a restore, ids exceed 2^53, above which JavaScript rounds numbers. So put them into JSON as text.
#![doc = example!(r#"
let orders = DistributedIdGenerator::open(&session, "/orders").await?;
assert!(orders.next_id().await? < orders.next_id().await?);
"#)]

mod handle;
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::handle::DistributedIdGenerator;
pub use self::state::Ids;

//! Transactions, which check and change several resources atomically in one log entry.
//!
//! A transaction takes effect either completely or not at all, and never more than once. Transactions are
//! strictly serializable with each other and with all other operations. To use a resource in a
//! [`Transaction`], call the `within` method of its handle.
//!
//! ```
//! use atomix_resource::prelude::*;
//! use atomix_resource::Transaction;
//! # #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
//! # pub struct Account(i64);
//! # #[derive(Debug, serde::Serialize, serde::Deserialize)] pub struct Add(i64);
//! # #[derive(Debug, serde::Serialize, serde::Deserialize)] pub struct Balance;
//! # atomix_resource::operations! { pub struct Operations; commands { 1: Add -> i64 } queries { 2: Balance -> i64 } }
//! # impl atomix_resource::Resource for Account {
//! #     const KIND: &'static str = "example/account";
//! #     type Operations = Operations; type Configuration = (); type Event = atomix_resource::NoEvent;
//! #     fn create((): ()) -> Result<Self, BadConfiguration> { Ok(Account(0)) }
//! # }
//! # impl atomix_resource::Apply<Add> for Account {
//! #     fn apply(&mut self, _: &mut CommandContext<'_>, add: Add) -> i64 { self.0 += add.0; self.0 }
//! # }
//! # impl atomix_resource::Answer<Balance> for Account {
//! #     fn answer(&self, _: &QueryContext, _: Balance) -> i64 { self.0 }
//! # }
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let session = atomix_testkit::loopback::Loopback::new(Registry::new().with::<Account>()).session();
//! # let open = |path| atomix_resource::Handle::<Account>::open(&session, path, &(), atomix_resource::Sharing::Shared);
//! # let (ada, bob) = (open("/ada").await?, open("/bob").await?);
//!
//! // Without reads, a transaction takes one round trip. Untyped handles need a label for each part's errors.
//! let txn = Transaction::new();
//! ada.within(&txn).require("is_empty", &Balance, &0);
//! ada.within(&txn).effect("deposit", &Add(100));
//! txn.commit().await?;
//!
//! // A closure can read before it decides what to write. It is run again after a conflict.
//! let bobs = Transaction::run(async |txn| {
//!     let half = ada.within(&txn).read("balance", &Balance).await? / 2;
//!     ada.within(&txn).effect("withdraw", &Add(-half));
//!     Ok(bob.within(&txn).effect("deposit", &Add(half)))
//! })
//! .await?;
//! assert_eq!(bobs.get()?, 50);
//! # Ok(())
//! # }
//! ```
//!
//! # Reads, conditions and writes
//!
//! | Part | When it runs | If it fails |
//! |---|---|---|
//! | A *read*, such as `get` | When you await it. The transaction commits only if the result is still the same. | The transaction fails with [`TransactionError::Conflict`], or the closure runs again. |
//! | A *condition*, such as `require_absent` | During the commit, before any writes. | The transaction fails with [`TransactionError::Unmet`]. |
//! | A *write* (or *effect*), such as `put` | During the commit, in the order of your calls. You get its result through a [`Deferred`]. | The transaction fails with [`TransactionError::Refused`]. |
//!
//! All reads of a transaction reflect the same point in time, so your code never sees a state that didn't
//! exist. Reads of maps, sets, multimaps, values and counters also see the transaction's own earlier writes.
//!
//! Reads are always linearizable, even if their handle is set to a weaker consistency level. If you start
//! several reads before you await the first one, they share one round trip.
//!
//! Reads of a queue or a custom resource can't see the transaction's writes, so they fail if they come after
//! one. Custom resources also aren't part of the snapshot on which a read-only closure continues, so each
//! read of one checks all earlier reads again.
//!
//! # Events
//!
//! All events from one transaction have the same entry number. A view shows either all of a transaction's
//! changes to its resource or none of them.
//!
//! A watch receives one change for each key or value that changed, even if the transaction wrote it several
//! times. A watch on a counter receives the new number after each write that changes it.
//!
//! If one transaction sends more than 3.5 MiB of events to a client's watches, they end as lagged. If its
//! other events for one client don't fit in a frame, the transaction is rejected.
//!
//! # Limits
//!
//! - All handles in a transaction must belong to the same client.
//! - A transaction can have at most [`MOST_PARTS`] reads, conditions and writes.
//! - Like any other command, a transaction can contain at most 1 MiB of keys and values.
//! - A transaction can read at most [`READ_BYTES`], and can receive at most [`RESULT_BYTES`] in one round
//!   trip.
//! - A transaction can contain only one command for each custom resource, not counting commands that are
//!   marked `repeatable`.
//! - [`Transaction::require_held`] can't be the only part.
//! - A server keeps at most 64 snapshots for read-only closures, and 16 for each session. Each lasts up to
//!   30 seconds, or until the leader changes. Without a snapshot, a closure can keep conflicting with writes.
//! - Each part requires the same permission as it would outside a transaction.
//! - While any server runs a version of Atomix that doesn't support transactions, they fail as *not done*.
//!
//! # Custom handles
//!
//! To let a handle that you wrote by hand take part in transactions, wrap a [`Scope`] and implement
//! [`Within`].

pub use crate::client::transaction::Transaction;
pub use crate::client::transaction::deferred::Deferred;
pub use crate::client::transaction::error::{Label, Part, Refusal, TransactionError};
pub use crate::client::transaction::guard::{Held, Proof};
pub use crate::client::transaction::read::Read;
#[doc(hidden)]
pub use crate::client::transaction::scope::EffectId;
pub use crate::client::transaction::scope::{Scope, Within, describe};
pub use crate::wire::transaction::{MOST_PARTS, READ_BYTES, RESULT_BYTES};

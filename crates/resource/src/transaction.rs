//! Transactions: reads, conditions and effects on several resources, in one log entry.
//!
//! A transaction takes effect as a whole or not at all, and at most once. Transactions and all other
//! operations are strictly serializable. Each handle joins a [`Transaction`] with its method `within`.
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
//! // A builder needs one round trip. These handles are untyped, so each call names its part for errors.
//! let txn = Transaction::new();
//! ada.within(&txn).require("is_empty", &Balance, &0);
//! ada.within(&txn).effect("deposit", &Add(100));
//! txn.commit().await?;
//!
//! // A closure reads, decides and writes. It runs again after a conflict.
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
//! | part | when it happens | if it fails |
//! |---|---|---|
//! | a *read*, such as `get` | When it is awaited. Effects happen only if its result is unchanged. | [`TransactionError::Conflict`], or the closure runs again |
//! | a *condition*, such as `require_absent` | At the commit, before all effects. | [`TransactionError::Unmet`] |
//! | an *effect*, such as `put` | At the commit, in the order of the calls. Its result is [`Deferred`]. | [`TransactionError::Refused`] |
//!
//! **All reads show one point in time**, so the program never sees a state that did not exist. Reads of maps,
//! sets, multimaps, values and numbers also see the earlier effects of their transaction. Reads that begin
//! before the first of them is awaited share one round trip. They are linearizable, also if their handle has
//! a weaker consistency.
//!
//! **Events** of a transaction have one index. A view shows all changes of its resource or none.
//!
//! **Limits.** All handles must belong to one client. A transaction has at most [`MOST_PARTS`] parts, and
//! 1 MiB of keys and values, as any command has. It reads at most [`READ_BYTES`], and gets at most
//! [`RESULT_BYTES`] in one round trip. Each part needs the right that its operation needs alone. While a
//! server has an earlier version, transactions fail as *not done*.
//!
//! A handle of your own uses [`Scope`], and implements [`Within`].

pub use crate::client::transaction::Transaction;
pub use crate::client::transaction::deferred::Deferred;
pub use crate::client::transaction::error::{Label, Part, Refusal, TransactionError};
pub use crate::client::transaction::guard::{Held, Proof};
pub use crate::client::transaction::read::Read;
#[doc(hidden)]
pub use crate::client::transaction::scope::EffectId;
pub use crate::client::transaction::scope::{Scope, Within, describe};
pub use crate::wire::transaction::{MOST_PARTS, READ_BYTES, RESULT_BYTES};

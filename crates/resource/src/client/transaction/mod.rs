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

mod committing;
mod deferred;
mod delegated;
mod draft;
mod error;
mod failures;
mod guard;
mod nesting;
mod read;
mod reads;
mod registry;
mod running;
mod scope;
pub(crate) mod support;
mod targets;
mod turn;
pub(crate) mod wire;

use std::fmt;

use atomix_protocol::Index;

pub use self::deferred::Deferred;
use self::draft::SharedDraft;
pub use self::error::{Label, Part, Refusal, TransactionError};
pub use self::guard::{Held, Proof};
pub use self::read::Read;
#[doc(hidden)]
pub use self::scope::EffectId;
pub use self::scope::{Scope, Within, describe};
pub(crate) use self::targets::Target;
pub use self::wire::{MOST_PARTS, READ_BYTES, RESULT_BYTES};
use crate::error::ResourceError;

/// Reads, conditions and effects that take effect together. The [module](self) has an example.
///
/// Nothing is written before the commit. So dropping a transaction abandons it, and leaves nothing behind.
#[derive(Default)]
#[must_use = "a transaction does nothing until it is committed"]
pub struct Transaction {
    draft: SharedDraft,
}

impl Transaction {
    /// Begins a transaction without parts.
    pub fn new() -> Self {
        Self::default()
    }

    /// Gives the commit an idempotency key, as [`Keyable`](crate::receipts::Keyable) does for a command.
    #[doc(hidden)]
    pub fn set_key(&self, request: &crate::receipts::KeyedRequest) {
        self.draft.lock().keyed = Some(request.clone());
    }

    /// Runs a closure that reads, decides and writes, and commits its transaction. Returns the closure's
    /// value.
    ///
    /// If another task or client changes what the closure has read, the closure runs again with a new
    /// transaction. Its future may be dropped at any read for that. So it should change nothing outside its
    /// transaction: such a write takes effect by itself, and each run repeats it.
    ///
    /// The closure never runs again for a conflict that its own write has caused. A transaction within the
    /// closure is refused if it would change what the closure has read.
    ///
    /// A task that the closure spawns counts as another writer, unless the closure has cloned the task's handle
    /// itself. Cloning an `Arc` around the handle is not enough. If such a task changes what the closure has read,
    /// each run repeats that write for 30 s, and the final conflict undoes none. So write with `within`, or spawn
    /// the task after `run` has returned.
    ///
    /// A closure that only reads Atomix's own kinds ends beside any writers, because it goes on with a snapshot.
    /// After three conflicts, a closure gets a turn: other closures that would change what it has read wait for
    /// it, for at most 4 s. Plain writes never wait.
    ///
    /// If this future is dropped during the commit, the commit still takes effect.
    ///
    /// # Errors
    /// The closure's error, which abandons the transaction. Otherwise as [`Transaction::commit`].
    /// [`TransactionError::Conflict`] only after 30 s of conflicts. [`ResourceError::PartlyDone`] in place of
    /// a conflict if the closure has written outside its transaction.
    pub async fn run<T, F>(closure: impl FnMut(Transaction) -> F) -> Result<T, TransactionError>
    where
        F: Future<Output = Result<T, TransactionError>>,
    {
        running::run(closure).await
    }

    /// Prefer this to [`Transaction::run`] when the closure returns an error type of your own, for example to
    /// abandon an order that is sold out.
    ///
    /// The type needs `From<TransactionError>`, so `From<atomix::Error>` alone is not enough. Write
    /// `impl<E: Into<atomix::Error>> From<E> for YourError` instead, which also fits `?` on the calls of all
    /// handles. The page of `atomix::Error` has an example.
    ///
    /// # Errors
    /// As [`Transaction::run`].
    pub async fn try_run<T, E, F>(closure: impl FnMut(Transaction) -> F) -> Result<T, E>
    where
        E: From<TransactionError>,
        F: Future<Output = Result<T, E>>,
    {
        running::run(closure).await
    }

    /// Requires that a guard is still held at the commit. The guard may be of a lock, a permit, a leadership,
    /// a shard or a task.
    pub fn require_held(&self, guard: &impl Held) -> &Self {
        let Proof(condition) = guard.proof();
        let mut draft = self.draft.lock();
        let part = draft.part("require_held".into(), None);
        draft.require_held(part, condition);
        self
    }

    /// Submits the transaction immediately. Returns the index of its log entry, which is the version of all
    /// its writes. A transaction without effects makes no entry, and returns the index of the state that it
    /// has read. If it has only reads, it took place at its last request, and the commit asks nothing.
    ///
    /// If the future is dropped, the transaction still takes effect.
    ///
    /// # Errors
    /// The first part that fails: see [`TransactionError`]. *not done*; *unknown*. Within the closure of
    /// [`Transaction::run`] or of an update, an effect fails if it would change what that closure has read.
    pub fn commit(self) -> impl Future<Output = Result<Index, TransactionError>> + Send + use<> {
        let mut shared = self.draft.lock();
        let submitted = if shared.runner.is_some() {
            let reason =
                "not done: `Transaction::run` commits by itself when its closure returns; remove `commit`";
            let error = shared.fail(ResourceError::Declined(reason.into()).into());
            Err(error)
        } else {
            drop(shared);
            let mut draft = self.draft.take();
            draft.submit().map(|submitted| (draft, submitted))
        };
        async move {
            let (mut draft, submitted) = submitted?;
            draft.finish(submitted).await
        }
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").field("parts", &self.draft.lock().parts).finish_non_exhaustive()
    }
}

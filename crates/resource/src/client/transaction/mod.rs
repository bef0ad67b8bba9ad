//! Runs on clients: collects the parts of a [transaction](crate::transaction), and commits them.

mod committing;
pub(crate) mod deferred;
mod draft;
pub(crate) mod error;
mod failures;
pub(crate) mod guard;
mod nesting;
pub(crate) mod read;
mod reads;
mod running;
pub(crate) mod scope;
pub(super) mod targets;
mod turn;

use std::fmt;

use atomix_protocol::Index;

use self::draft::SharedDraft;
use self::error::TransactionError;
use self::guard::{Held, Proof};
use crate::error::ResourceError;

/// Reads, conditions and effects that take effect together. The [module](crate::transaction) has an example.
///
/// Nothing is written before the commit. So dropping a transaction abandons it, and leaves nothing behind.
#[derive(Default)]
#[must_use = "a transaction does nothing until it is committed"]
pub struct Transaction {
    draft: SharedDraft,
}

impl Transaction {
    /// Begins an empty transaction.
    pub fn new() -> Self {
        Self::default()
    }

    /// Gives the commit an idempotency key, as [`Keyable`](crate::receipts::Keyable) does for a command.
    #[doc(hidden)]
    pub fn set_key(&self, request: &crate::client::receipts::KeyedRequest) {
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
    /// Writers can't starve a closure that only reads Atomix's own kinds, because that closure continues on a
    /// snapshot. After three conflicts, a closure gets a turn: other closures that would change what it has
    /// read wait for it, for at most 4 s. Plain writes never wait.
    ///
    /// If this future is dropped during the commit, the commit still takes effect.
    ///
    /// # Errors
    /// - The closure's error, which abandons the transaction.
    /// - [`TransactionError::Conflict`] after 30 s of conflicts.
    /// - [`ResourceError::PartlyDone`] in place of that conflict, if the closure has written outside its
    ///   transaction.
    /// - The other errors of [`Transaction::commit`].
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
    /// The same as for [`Transaction::run`].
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
    /// has read. If the transaction has only reads, the commit sends no request, because the reads already
    /// show one consistent state.
    ///
    /// If the future is dropped, the transaction still takes effect.
    ///
    /// # Errors
    /// The error names the first part that fails, for example as [`TransactionError::Unmet`] for a condition.
    /// Nothing has changed then. Within the closure of [`Transaction::run`] or of an update, an effect fails
    /// if it would change what that closure has read.
    ///
    /// After [`TransactionError::Resource`], check `is_unknown()`. If that is true, for example because the
    /// session ended before the reply, either all effects were applied or none.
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

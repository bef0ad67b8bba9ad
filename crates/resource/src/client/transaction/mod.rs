//! The client side of a [transaction](crate::transaction), which collects its parts and commits them.
//!
//! A *part* is a read, a condition or a write, and writes are also called *effects*. Each attempt at a
//! transaction collects its parts in a *draft*, which is then submitted as a single request (M7).

mod committing;
pub(crate) mod deferred;
mod draft;
pub(crate) mod error;
pub(crate) mod escapes;
mod failures;
mod forms;
pub(crate) mod guard;
mod nesting;
pub(crate) mod read;
mod reads;
mod reservation;
pub(crate) mod rewrites;
mod running;
pub(crate) mod scope;
pub(super) mod targets;
mod within;

use std::fmt;

use atomix_protocol::Index;

use self::draft::SharedDraft;
use self::error::TransactionError;
use self::guard::{Held, Proof, RequiredGuard};
use crate::error::ResourceError;

/// A set of reads, conditions and writes that is applied atomically to one or more resources.
///
/// See the [`transaction`](crate::transaction) module for an example.
///
/// Nothing is written until the transaction commits, so you can abandon a transaction by dropping it.
#[derive(Default)]
#[must_use = "a transaction does nothing until it is committed"]
pub struct Transaction {
    draft: SharedDraft,
}

impl Transaction {
    /// Creates an empty transaction.
    pub fn new() -> Self {
        Self::default()
    }

    /// Attaches an idempotency key to the commit, as [`Keyable`](crate::idempotency::Keyable) does for a
    /// single command.
    #[doc(hidden)]
    pub fn set_key(&self, request: &crate::client::idempotency::KeyedRequest) {
        self.draft.lock().keyed = Some(request.clone());
    }

    /// Runs `closure` in a transaction, commits the transaction, and returns the closure's value.
    ///
    /// If another task or client changes something that the closure read, the closure runs again with a new
    /// transaction. When that happens, the future of the previous run may be dropped at any of its reads.
    ///
    /// # Writes outside the transaction
    /// If the closure makes a write without `within`, that write is rejected as not done, and the transaction
    /// fails with the same error even if the closure ignores it. The same goes for the commit of a nested
    /// transaction that writes.
    ///
    /// This applies to the writes that a transaction can make, including their variants such as
    /// `put_if_absent`, and to the commands of custom resources. Other calls take effect immediately, and
    /// every run of the closure repeats them. For example, the closure can read, generate an ID or take a
    /// lock.
    ///
    /// A write through a different client isn't rejected once the closure has called `within`, which
    /// determines the transaction's client. Neither is a write by a task that the closure spawned. If such a
    /// write causes a conflict, the closure is not run again. Atomix attributes a task's writes to the
    /// closure only if the closure itself cloned the handle that the task uses. Cloning an `Arc` that
    /// contains the handle is not enough.
    ///
    /// A spawned task whose writes aren't attributed to the closure counts as another writer. If such a task
    /// changes something that the closure read, the closure keeps retrying for 30 seconds, and every run
    /// repeats the task's write. None of those writes is undone when `run` finally fails. To avoid this,
    /// write through `within`, or spawn the task after `run` has returned.
    ///
    /// A write through a second client counts as another writer's at the first conflict, so that a test can
    /// cause a conflict on purpose. If it happens again, the closure is not run again.
    ///
    /// # Contention
    /// Writers can't starve a closure that only reads from built-in resource types, because such a closure
    /// continues on a snapshot.
    ///
    /// After three conflicts, a closure gets a reservation. Other closures that would change what it read
    /// then wait for it, for at most 4 seconds. Plain writes never wait for a reservation.
    ///
    /// To get a reservation, the client needs write permission for the paths at which the conflicts occurred.
    ///
    /// # Errors
    /// - If the closure returns an error, the transaction is abandoned and that error is returned.
    /// - Returns [`TransactionError::Conflict`] after 30 seconds of conflicts.
    /// - Returns [`ResourceError::PartlyDone`] instead of that conflict if the closure wrote through a
    ///   spawned task or a different client.
    /// - Also fails for the same reasons as [`Transaction::commit`].
    ///
    /// # Cancel safety
    /// If you drop this future while the commit is in progress, the commit still takes effect.
    pub async fn run<T, F>(closure: impl FnMut(Transaction) -> F) -> Result<T, TransactionError>
    where
        F: Future<Output = Result<T, TransactionError>>,
    {
        running::run(closure).await
    }

    /// Runs `closure` in a transaction and commits it, allowing the closure to fail with your own error type.
    ///
    /// Use this method instead of [`Transaction::run`] to abandon a transaction for your own reasons, for
    /// example because an item is sold out.
    ///
    /// Your error type must implement `From<TransactionError>`, so implementing only `From<atomix::Error>` is
    /// not enough. You should write `impl<E: Into<atomix::Error>> From<E> for YourError` instead, which also
    /// lets you use `?` on the calls of every handle. The documentation of `atomix::Error` has an example.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Transaction::run`].
    pub async fn try_run<T, E, F>(closure: impl FnMut(Transaction) -> F) -> Result<T, E>
    where
        E: From<TransactionError>,
        F: Future<Output = Result<T, E>>,
    {
        running::run(closure).await
    }

    /// Adds the condition that `guard` is still held when the transaction commits.
    ///
    /// The guard can represent a lock, a permit, a leadership, a shard or a task. If it belongs to a
    /// different cluster than the transaction's handles, the commit fails without changing anything.
    pub fn require_held(&self, guard: &impl Held) -> &Self {
        let Proof(RequiredGuard { condition, issuing_cluster }) = guard.proof();
        let mut draft = self.draft.lock();
        let part = draft.part("require_held".into(), None);
        draft.guard_clusters.extend(issuing_cluster.map(|cluster| (part.clone(), cluster)));
        draft.require_held(part, condition);
        self
    }

    /// Submits the transaction immediately, and returns a future that resolves to its entry number.
    ///
    /// That index is also the version of everything that the transaction wrote.
    ///
    /// A transaction without writes creates no log entry, and returns the index of the state that it read. If
    /// the transaction consists only of reads, committing sends no request at all, because the reads already
    /// reflect one consistent state.
    ///
    /// # Errors
    /// If a part of the transaction fails, nothing is changed, and the error identifies the first part that
    /// failed. For example, a condition that isn't met results in [`TransactionError::Unmet`].
    ///
    /// If you commit a transaction that writes inside the closure of [`Transaction::run`], both transactions
    /// fail. Inside the closure of an update, the commit fails if it would change what that closure read.
    ///
    /// If the error is [`TransactionError::Resource`], you should check `is_unknown()`. It returns `true` if,
    /// for example, the session ended before the reply arrived. In that case, either all of the writes were
    /// applied or none of them were.
    ///
    /// # Cancel safety
    /// Dropping the future doesn't cancel the commit.
    pub fn commit(self) -> impl Future<Output = Result<Index, TransactionError>> + Send + use<> {
        let mut shared = self.draft.lock();
        let submitted = if shared.runner.is_some() {
            let reason = "not done: `Transaction::run` commits automatically when its closure returns; \
                          remove the call to `commit`";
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

//! Rejects a write that a transaction's closure makes without adding it to the transaction (M8).
//!
//! Such a write would remain if the transaction failed, and every retry would repeat it. The rejection also
//! fails the transaction, because the closure may never look at the write's result.
//!
//! This covers only code that runs while the closure is being called or its future is being polled. A task
//! that the closure spawned may be meant to outlive it, so [`own_writes`](crate::client::own_writes) merely
//! keeps that task's writes from causing endless retries.

use std::cell::RefCell;
use std::sync::Arc;

use atomix_session::RecoveringSession;

use super::draft::{Draft, SharedDraft};
use super::error::TransactionError;
use super::targets::Target;
use crate::client::instance::InstanceRef;
use crate::error::ResourceError;

thread_local! {
    /// The drafts of the transactions whose closures are running on this thread, outermost first.
    static RUNNING: RefCell<Vec<SharedDraft>> = const { RefCell::new(Vec::new()) };
}

/// Identifies the client that a handle belongs to.
pub(crate) struct ClientOfHandle {
    pub(crate) instance: InstanceRef,
    /// Identifies the client across sessions, if it uses session recovery and the handle isn't pinned.
    pub(crate) recovering: Option<Arc<RecoveringSession>>,
}

impl ClientOfHandle {
    fn of(target: &Target) -> Self {
        ClientOfHandle { instance: target.instance.clone(), recovering: target.client.clone() }
    }

    fn is(&self, other: &Self) -> bool {
        let recovering = self.recovering.as_ref().zip(other.recovering.as_ref());
        Arc::ptr_eq(&self.instance.current().session, &other.instance.current().session)
            || recovering.is_some_and(|(one, other)| Arc::ptr_eq(one, other))
    }
}

impl SharedDraft {
    /// Records the transaction's client when the closure first calls `within`.
    pub(super) fn note_client(&self, target: &Target) {
        let mut draft = self.lock();
        if draft.runner.is_some() && draft.client.is_none() {
            draft.client = Some(ClientOfHandle::of(target));
        }
    }

    /// Runs `code` as part of the closure that fills this draft.
    pub(super) fn enter<T>(&self, code: impl FnOnce() -> T) -> T {
        /// Removes the draft when dropped, even after a panic.
        struct Entered;

        impl Drop for Entered {
            fn drop(&mut self) {
                drop(RUNNING.with_borrow_mut(Vec::pop));
            }
        }

        RUNNING.with_borrow_mut(|running| running.push(self.clone()));
        let _entered = Entered;
        code()
    }
}

/// Checks a write to `path` that isn't part of any transaction.
///
/// # Errors
/// Returns an error if the closure of one of the client's transactions is running. That transaction then
/// fails with the same error.
pub(crate) fn reject_escaping_write(
    path: &str,
    client: impl FnOnce() -> ClientOfHandle,
) -> Result<(), ResourceError> {
    reject(client, || {
        format!(
            "not done: this write to {} is inside a transaction's closure but isn't part of that \
             transaction, so it would take effect even if the transaction failed; use `within`, or move the \
             write out of the closure; a write through a different client is allowed after the first `within`",
            path.escape_debug()
        )
    })
}

impl Draft {
    /// Fails this draft, along with the enclosing transaction, if it would write from inside that
    /// transaction's closure.
    pub(super) fn reject_nested_commit(&self) -> Result<(), TransactionError> {
        let Some(effect) = self.effects.first() else { return Ok(()) };
        let message = || {
            format!(
                "not done: {} belongs to a nested transaction, so it would take effect even if the enclosing \
                 transaction failed; pass the enclosing transaction to `within`, or commit this one outside \
                 the closure",
                effect.part
            )
        };
        Ok(reject(|| ClientOfHandle::of(self.targets.of(&effect.call)), message)?)
    }
}

/// Fails each running transaction that `client` may commit, and returns the error if there was one.
fn reject(
    client: impl FnOnce() -> ClientOfHandle,
    message: impl Fn() -> String,
) -> Result<(), ResourceError> {
    // A destructor may use a handle during thread shutdown, after the thread-local has been destroyed.
    let running = RUNNING.try_with(|running| running.borrow().clone()).unwrap_or_default();
    if running.is_empty() {
        return Ok(());
    }
    let client = client();
    let mut result = Ok(());
    for draft in running {
        let mut draft = draft.lock();
        // A transaction that has no client yet may still get this one.
        if draft.client.as_ref().is_none_or(|own| own.is(&client)) {
            let error = ResourceError::Declined(message().into());
            draft.fail(error.clone().into());
            result = Err(error);
        }
    }
    result
}

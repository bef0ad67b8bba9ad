//! An item that this client took from a plain queue and is processing.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::grant::{Hold, Lost, Requests};
use atomix_resource::{Apply, Call, Handle, Joinable, Operation, ResourceError, Transaction};

use super::within::{Completion, TakenWithin};
use crate::queue::error::QueueError;
use crate::queue::op::{Done, Leave, Returned};
use crate::queue::state::Queue;

/// An item that this client took from a queue and is processing. It dereferences to the item's value.
///
/// The servers keep the item until you call [`Taken::done`]. If you drop the `Taken` instead, that counts as
/// an attempt, and the item returns to its position in the queue. An item that has no
/// [attempts](crate::queue::QueueSettings::attempts) left becomes dead.
#[must_use = "dropping this value returns the item to the queue"]
pub struct Taken<T> {
    pub(super) value: T,
    pub(super) lease: Lease,
}

/// This client's ownership of a taken item.
pub(super) struct Lease {
    pub(super) queue: Arc<Requests<Queue>>,
    /// The handle that sends the command to remove the item. It may carry a fencing token.
    pub(super) writer: Handle<Queue>,
    pub(super) hold: Hold,
    pub(super) attempts: u32,
    pub(super) returned: Option<Returned>,
    pub(super) completion: Completion,
}

impl Lease {
    /// Submits a command about the item, waiting instead of failing under backpressure.
    ///
    /// The command is sent only in the session that holds the item. In a newer session, the same sequence
    /// number could refer to a different item.
    fn report<O: Operation>(
        &self,
        handle: &Handle<Queue>,
        command: &O,
    ) -> Result<Call<O::Reply>, ResourceError>
    where
        Queue: Apply<O>,
    {
        Ok(self.in_its_session(handle)?.reserved().command(command))
    }

    fn in_its_session(&self, handle: &Handle<Queue>) -> Result<Handle<Queue>, ResourceError> {
        let present = handle.pinned();
        if Arc::ptr_eq(present.session(), self.hold.session()) {
            Ok(present)
        } else {
            Err(present.session_ended())
        }
    }

    /// Completes the item, which removes it from the queue. Resolves to `false` if this client no longer held
    /// the item.
    pub(super) fn done(self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<> {
        let done = self.report(&self.writer, &Done { request: self.hold.request() });
        async move {
            // If the command fails, `self.hold` is dropped, which returns the item to the queue unless the
            // command took effect after all.
            let (_, is_done) = done?.await?;
            self.hold.ended();
            Ok(is_done || self.completion.is_done())
        }
    }

    /// Returns the item to its position in the queue.
    pub(super) fn give_back(
        self,
        because: Returned,
    ) -> impl Future<Output = Result<(), QueueError>> + Send + use<> {
        let leave = self.report(self.queue.handle(), &Leave { request: self.hold.request(), because });
        async move {
            leave?.await?;
            self.hold.ended();
            Ok(())
        }
    }
}

impl<T> Taken<T> {
    /// Marks the item as processed, which removes it from the queue.
    ///
    /// Returns `false` if this client had already lost the item because the queue's
    /// [visibility timeout](crate::queue::QueueSettings::patience) expired. In that case, another client may
    /// process the item too.
    ///
    /// If the client or the servers are applying backpressure, this call waits instead of failing. The call
    /// takes effect even if you drop the future.
    ///
    /// # Errors
    /// If the error's `is_not_done()` is true, the item returns to the queue. If `is_unknown()` is true, the
    /// item was either removed or will return to the queue.
    pub fn done(self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.lease.done()
    }

    /// Returns a handle for removing this item from the queue as part of a
    /// [transaction](atomix_resource::transaction).
    ///
    /// You must keep the `Taken` until the commit returns, because dropping it returns the item to the queue.
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> TakenWithin<'a> {
        let Lease { writer, hold, completion, .. } = &self.lease;
        let queue = self.lease.in_its_session(writer).map_err(|ended| (writer, ended));
        TakenWithin { transaction, queue, request: hold.request(), completion }
    }

    /// Reports that processing failed, which uses up an attempt and returns the item to its position in the
    /// queue. An item that has no attempts left becomes dead.
    ///
    /// # Errors
    /// Returns an error if the cluster didn't confirm the report, for example because the session ended. The
    /// item returns to the queue anyway.
    pub fn fail(self) -> impl Future<Output = Result<(), QueueError>> + Send + use<T> {
        self.lease.give_back(Returned::Failed)
    }

    /// Returns the number of times the item has been delivered, including this delivery.
    #[must_use]
    pub fn attempts(&self) -> u32 {
        self.lease.attempts
    }

    /// Returns the reason why the item last returned to the queue, or `None` if this is its first delivery.
    #[must_use]
    pub fn returned(&self) -> Option<Returned> {
        self.lease.returned
    }

    /// Returns how much longer this client's session is guaranteed to keep the item, even if the client hears
    /// nothing more from the cluster.
    ///
    /// The result doesn't take the queue's visibility timeout into account, which may expire sooner.
    #[must_use]
    pub fn valid_for(&self) -> Duration {
        self.lease.hold.valid_for()
    }

    /// Returns a future that resolves when this client loses the item because its session ended or may have
    /// ended.
    pub fn lost(&self) -> Joinable<impl Future<Output = ()>> {
        Joinable::new(self.lease.hold.lost())
    }

    /// Runs `work` for as long as this client's session holds the item, and returns its output.
    ///
    /// If the session ends or may have ended, `work` is dropped, because the queue will deliver the item to
    /// another client. From then on, writes through the handles that `work` cloned are rejected.
    ///
    /// # Errors
    /// Returns [`Lost`] if this client lost the item before `work` finished.
    pub async fn run<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        self.lease.hold.run(Box::pin(work)).await
    }
}

impl<T> Deref for Taken<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: fmt::Debug> fmt::Debug for Taken<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Taken").field("value", &self.value).field("attempts", &self.attempts()).finish()
    }
}

//! An item that this program has taken out of a queue.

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

/// An item that this program has taken. The servers keep it until [`Taken::done`]. If this is dropped, the
/// item returns to its place.
///
/// It dereferences to the value.
#[must_use = "dropping it returns the item to the queue"]
pub struct Taken<T> {
    pub(super) value: T,
    pub(super) lease: Lease,
}

/// The right to an item.
pub(super) struct Lease {
    pub(super) queue: Arc<Requests<Queue>>,
    /// The handle that removes the item. It may be fenced.
    pub(super) writer: Handle<Queue>,
    pub(super) hold: Hold,
    pub(super) attempts: u32,
    pub(super) returned: Option<Returned>,
    pub(super) completion: Completion,
}

impl Lease {
    /// Submits a command about the item. It waits out backpressure. It goes only to the session that has the
    /// item: in a later one, its sequence number could name another item.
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

    /// The item is done.
    pub(super) fn done(self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<> {
        let done = self.report(&self.writer, &Done { request: self.hold.request() });
        async move {
            // After an error, dropping the hold returns the item, unless it was done.
            let (_, is_done) = done?.await?;
            self.hold.ended();
            Ok(is_done || self.completion.is_done())
        }
    }

    /// The item returns to its place.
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
    /// Removes the item from the queue. Returns `false` if this client had lost the item, because the queue's
    /// [patience](crate::queue::QueueSettings::patience) had run out. Another client may then process the
    /// item too.
    ///
    /// The report waits out backpressure at the client and at the servers. It takes effect even if the future
    /// is dropped.
    ///
    /// # Errors
    /// If the error's `is_not_done()` is true, the item returns to the queue. If `is_unknown()` is true, the
    /// item was either removed, or returns.
    pub fn done(self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.lease.done()
    }

    /// Returns this item as a part of a [transaction](atomix_resource::transaction), which can remove it from
    /// the queue. Keep the item until the commit has returned.
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> TakenWithin<'a> {
        let Lease { writer, hold, completion, .. } = &self.lease;
        let queue = self.lease.in_its_session(writer).map_err(|ended| (writer, ended));
        TakenWithin { transaction, queue, request: hold.request(), completion }
    }

    /// Returns the item to its place, as a failed attempt.
    ///
    /// # Errors
    /// The call fails if the cluster has not confirmed the report, for example because the session has ended.
    /// The item returns to the queue all the same.
    pub fn fail(self) -> impl Future<Output = Result<(), QueueError>> + Send + use<T> {
        self.lease.give_back(Returned::Failed)
    }

    /// How often the item was handed out, this time included.
    #[must_use]
    pub fn attempts(&self) -> u32 {
        self.lease.attempts
    }

    /// Why the item returned the last time. `None` at the first attempt.
    #[must_use]
    pub fn returned(&self) -> Option<Returned> {
        self.lease.returned
    }

    /// Returns how much longer the item surely stays with this client, if nothing more is heard from the
    /// cluster. The patience of the queue does not count.
    #[must_use]
    pub fn valid_for(&self) -> Duration {
        self.lease.hold.valid_for()
    }

    /// Resolves when the item is lost, because the session has ended or could have.
    pub fn lost(&self) -> Joinable<impl Future<Output = ()>> {
        Joinable::new(self.lease.hold.lost())
    }

    /// Runs a future as long as the session of this client lasts. Then it is dropped, because another client
    /// gets the item.
    ///
    /// # Errors
    /// [`Lost`] if this client has lost the item.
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

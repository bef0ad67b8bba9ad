//! The client-side handle to a barrier.

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::grant::{Denied, Wait, in_one_session};
use atomix_resource::{
    Consistency, Handle, Index, ResourceError, ResourceHandle, Session, Sharing, open, open_configured,
};

use super::op::{Arrive, Inspect, Inspection};
use super::state::{Barrier, MAX_PARTIES};
use crate::error::LockError;
use crate::guard::contender::{Contender, attempt};

/// A handle to a reusable barrier, at which a fixed number of parties wait for each other.
///
/// You get this handle from `atomix.barrier(path, parties)`. See the [module documentation](crate::barrier)
/// for the guarantees and an example.
///
/// A party arrives when you first poll the future of `wait` or `wait_for`. The handle is cheap to clone, and
/// all clones refer to the same barrier.
#[derive(Clone, Debug)]
pub struct DistributedBarrier(Arc<Contender<Barrier>>);

/// The result of waiting at a barrier. Each party receives one when the last party arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Passage {
    /// Identifies the round. All parties in a round get the same value, and later rounds get higher values.
    pub round: Index,
    /// Whether this party was the last to arrive.
    ///
    /// This is `true` for exactly one party per round. You can use it to pick one party to do a step on
    /// behalf of all, such as merging their results.
    pub is_last: bool,
}

/// # Waiting for the other parties
impl DistributedBarrier {
    /// Arrives at the barrier and waits until all other parties have arrived too.
    ///
    /// Dropping the future breaks the round for the other parties, unless all of them have already arrived.
    ///
    /// The barrier can't detect a party that never arrives, so you should prefer
    /// [`wait_for`](Self::wait_for).
    ///
    /// # Errors
    /// - [`LockError::Broken`] if another party left the round.
    /// - [`LockError::Deleted`] if the barrier was deleted.
    /// - [`LockError::Resource`] if the request fails, for example because the session ends while waiting. If
    ///   the error's `is_unknown()` is true, the other parties may have passed the barrier.
    pub fn wait(&self) -> impl Future<Output = Result<Passage, LockError>> + Send + use<> {
        let arrival = self.arrive(Wait::Forever);
        async move { Ok(arrival.await?) }
    }

    /// Arrives at the barrier and waits at most `limit` for the other parties. Returns `None` on timeout.
    ///
    /// A timeout breaks the round for the other parties. However, if the last party arrives just as the time
    /// runs out, the others may pass the barrier even though this call returns `None`.
    ///
    /// With a `limit` of zero, the call succeeds only if all other parties are already waiting. Otherwise, it
    /// returns `None` without joining the round. In both cases, it waits for the cluster's response.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedBarrier::wait`].
    pub fn wait_for(
        &self,
        limit: Duration,
    ) -> impl Future<Output = Result<Option<Passage>, LockError>> + Send + use<> {
        attempt(self.arrive(limit.into()))
    }

    /// Returns the number of parties that the barrier needs and how many have arrived. The read is
    /// linearizable.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn inspect(&self) -> impl Future<Output = Result<Inspection, LockError>> + Send + use<> {
        self.0.handle().query(&Inspect {}, Consistency::Linearizable).reply()
    }
}

/// # Path and opening
impl DistributedBarrier {
    /// Returns the path of the barrier.
    #[must_use]
    pub fn path(&self) -> &str {
        self.0.handle().path()
    }

    /// Opens the barrier at `path`, creating it for the given number of parties if it doesn't exist.
    ///
    /// This method is for code that has only a [`Session`], such as a test without a cluster. Applications
    /// should normally call `atomix.barrier(path, parties)` instead.
    ///
    /// # Errors
    /// - [`ResourceError::OtherConfiguration`] if the barrier exists with a different number of parties.
    /// - [`ResourceError::BadConfiguration`] if `parties` is zero or greater than 1,024.
    ///
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
        parties: u32,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        open(session, path, &Some(parties), Sharing::Shared)
    }
}

impl DistributedBarrier {
    fn arrive(&self, wait: Wait) -> impl Future<Output = Result<Passage, Denied>> + Send + use<> {
        let requests = self.0.requests.clone();
        async move {
            let arrival = requests.keep_waiting(wait, |wait, until| requests.pass(&Arrive { wait }, until));
            // The round ends with the party's session, so a repeated arrival would count for another round.
            let (round, is_last) = in_one_session(Box::pin(arrival)).await?;
            Ok(Passage { round, is_last })
        }
    }
}

impl ResourceHandle for DistributedBarrier {
    type State = Barrier;

    fn from_handle(handle: Handle<Barrier>) -> Self {
        DistributedBarrier(Contender::of(&handle))
    }

    fn open_at(
        session: &Arc<dyn Session>,
        path: &str,
        parties: &Option<u32>,
        sharing: Sharing,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        let is_possible = parties.is_none_or(|parties| (1..=MAX_PARTIES).contains(&parties));
        let opening = if is_possible {
            Ok(open_configured(session, path, parties, sharing, Inspect {}, |found| found.parties))
        } else {
            Err(ResourceError::BadConfiguration(format!("{path} (a barrier has 1 to {MAX_PARTIES} parties)")))
        };
        let parties = parties.map(u64::from);
        async move { Ok(Self(Contender::configured(&opening?.await?, parties))) }
    }
}

//! The handle of a barrier.

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::grant::Denied;
use atomix_resource::{
    Consistency, Handle, Index, ResourceError, ResourceHandle, Session, Sharing, open, open_configured,
};

use super::op::{Arrive, Inspect, Inspection};
use super::state::{Barrier, MAX_PARTIES};
use crate::error::LockError;
use crate::guard::contender::Contender;
use crate::guard::wait_limit::{WaitLimit, attempt};

/// A barrier: a number of parties wait for each other, round after round.
///
/// `atomix.barrier(path, parties)` returns this handle. The [module](crate::barrier) has the guarantees and
/// an example.
///
/// Clones are cheap and share the open barrier. A party arrives when it calls a method, not when the future
/// is polled.
#[derive(Clone, Debug)]
pub struct DistributedBarrier(Arc<Contender<Barrier>>);

/// All parties have arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Passage {
    /// The round. It is the same for all its parties, and greater than those before.
    pub round: Index,
    /// Whether this party was the last one. It is true for exactly one party, which can then do a step for
    /// all, such as merging their results.
    pub is_last: bool,
}

/// # Waiting for the other parties
impl DistributedBarrier {
    /// Arrives, and waits for the other parties. Dropping the future breaks the round, unless all parties
    /// have arrived.
    ///
    /// # Errors
    /// - [`LockError::Broken`] if another party has left the round.
    /// - [`LockError::Deleted`] if the barrier was deleted.
    /// - [`LockError::Resource`] if the request fails, for example because the session ends during the wait.
    ///   If `is_unknown()` is true, the other parties may have passed.
    pub fn wait(&self) -> impl Future<Output = Result<Passage, LockError>> + Send + use<> {
        let arrival = self.arrive(WaitLimit::FOREVER);
        async move { Ok(arrival.await?) }
    }

    /// As [`DistributedBarrier::wait`], for at most this long. Then this returns `None`, and the round is
    /// broken. Only if the last party arrives at that moment can the others pass without this one. With a
    /// limit of zero, this party arrives only if it is the last one, and the call waits for the cluster's
    /// answer.
    ///
    /// # Errors
    /// The same as for [`DistributedBarrier::wait`].
    pub fn wait_for(
        &self,
        limit: Duration,
    ) -> impl Future<Output = Result<Option<Passage>, LockError>> + Send + use<> {
        attempt(self.arrive(WaitLimit::of(limit, &**self.0.handle().session())))
    }

    /// Returns how many parties there are, and how many have arrived. Linearizable.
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

    /// Prefer `atomix.barrier(path, parties)`, unless you have only a [`Session`], as in a test without a
    /// cluster.
    ///
    /// Opens the barrier at a path, and creates it for this number of parties if there is none.
    ///
    /// # Errors
    /// - [`ResourceError::OtherConfiguration`] if the barrier has another number of parties.
    /// - [`ResourceError::BadConfiguration`] for zero parties, or more than 1,024.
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
    fn arrive(
        &self,
        WaitLimit { wait, until }: WaitLimit,
    ) -> impl Future<Output = Result<Passage, Denied>> + Send + use<> {
        let passed = self.0.requests.pass(&Arrive { wait }, until);
        async move { passed.await.map(|(round, is_last)| Passage { round, is_last }) }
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

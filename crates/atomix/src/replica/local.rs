//! Reading resources directly from a replica's local copy of the state.

use std::fmt;

use atomix_resource::{Registry, Resource, ResourceId, SharedState};
use atomix_server::MachineReader;

use crate::{Error, Index};

/// Reads resources directly from a [`Replica`](crate::Replica)'s local copy of the state.
///
/// A local read doesn't send a request, so it works even when the cluster has no leader or quorum. The
/// cluster's ACL rules don't apply to local reads.
///
/// The local copy reflects only committed commands, but it may be stale. After a restart, it starts from the
/// server's latest snapshot, so it can be older than what you read before. To make sure that you see one of
/// your own writes, pass that write's index to [`read_from`](LocalReader::read_from).
///
/// To make a local read linearizable, first send a linearizable query that returns `cx.index()`, and pass the
/// result to `read_from`. All reads that were waiting when you sent the query can share its result.
///
/// ```
/// # #[cfg(feature = "tcp")]
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), atomix::Error> {
/// use atomix::permissions::{PATH, Permissions};
///
/// let cluster = atomix::Cluster::dev(1).await?;
/// let reader = cluster.replica(0).expect("it runs").local_reader();
/// let before = reader.read::<Permissions>(PATH).await?;
/// assert!(before.get().is_none());
///
/// let _permissions = cluster.client().await?.permissions().await?;
/// let after = reader.read_from::<Permissions>(PATH, before.index().next()).await?;
/// assert!(after.index() > before.index());
/// # Ok(())
/// # }
/// # #[cfg(not(feature = "tcp"))]
/// # fn main() {}
/// ```
#[derive(Clone, Debug)]
pub struct LocalReader(pub(super) MachineReader);

impl LocalReader {
    /// Returns the replica's current copy of the resource at `path`.
    ///
    /// # Errors
    /// Returns [`Error::Stopped`] if the server has stopped. Returns [`Error::Refused`] if this server
    /// doesn't keep a copy of the data because the cluster already has enough
    /// [standbys](crate::ReplicaBuilder::standbys).
    pub async fn read<R: Resource>(&self, path: &str) -> Result<LocalState<R>, Error> {
        self.read_from(path, Index::ZERO).await
    }

    /// Waits until the replica has applied the log entry at `index`, and then returns its copy of the
    /// resource at `path`.
    ///
    /// `index` is the entry's number, as in a write's version or [`LocalState::index`]. If the cluster
    /// skipped that number, this call waits for the first entry with a higher one. You must not pass a log
    /// index from a server's status, because the numbers are far ahead of it and the call wouldn't wait.
    ///
    /// You should wrap this call in a timeout, because a replica that is cut off from the cluster never
    /// receives the entry.
    ///
    /// # Errors
    /// Returns [`Error::Stopped`] if the server has stopped. Returns [`Error::Refused`] if this server
    /// doesn't keep a copy of the data because the cluster already has enough
    /// [standbys](crate::ReplicaBuilder::standbys).
    pub async fn read_from<R: Resource>(&self, path: &str, index: Index) -> Result<LocalState<R>, Error> {
        let path = path.to_owned();
        let read = self.0.read(index, move |index, machine| {
            let registry = machine.for_local_reads().and_then(|machine| machine.downcast_ref::<Registry>());
            LocalState { index, state: registry.and_then(|registry| SharedState::of(registry, &path)) }
        });
        match read.await {
            Some(state) => Ok(state),
            None if self.0.is_stopped() => Err(Error::Stopped("it no longer answers local reads".into())),
            None => Err(Error::Refused(
                "this replica has no copy of the data: read through the replica's client, or raise the \
                 `standbys` setting"
                    .into(),
            )),
        }
    }
}

/// An immutable copy of a resource's state after one log entry, which you can read from any thread.
///
/// If you still hold a `LocalState` when the next command modifies the resource, the server has to clone the
/// state, just as it does during a snapshot. To make that clone cheap, store the large parts of your state in
/// an [`OrdMap`](crate::resource::OrdMap).
///
/// See [`LocalReader`] for an example.
pub struct LocalState<R> {
    index: Index,
    state: Option<SharedState<R>>,
}

impl<R: Resource> LocalState<R> {
    /// Returns the number of the last log entry that the replica had applied when this copy was taken.
    #[must_use]
    pub fn index(&self) -> Index {
        self.index
    }

    /// Returns the resource's state, or `None` if no resource of this type existed at the path.
    #[must_use]
    pub fn get(&self) -> Option<&R> {
        self.state.as_deref()
    }

    /// Returns the resource's ID, or `None` if no resource of this type existed at the path.
    ///
    /// If the resource is deleted and created again, the new resource has a different ID.
    #[must_use]
    pub fn resource(&self) -> Option<ResourceId> {
        self.state.as_ref().map(SharedState::id)
    }
}

impl<R> Clone for LocalState<R> {
    fn clone(&self) -> Self {
        LocalState { index: self.index, state: self.state.clone() }
    }
}

impl<R: Resource> fmt::Debug for LocalState<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalState").field("index", &self.index).field("state", &self.state).finish()
    }
}

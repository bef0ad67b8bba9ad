//! Reads of a replica's own copy of a resource.

use std::fmt;

use atomix_resource::{Registry, Resource, ResourceId, SharedState};
use atomix_server::MachineReader;

use crate::{Error, Index};

/// Reads a [`Replica`](crate::Replica)'s own copies of resources. A read sends no request, so it also works
/// without a leader or a majority. The cluster's permission rules do not apply to local reads.
///
/// A copy contains only committed commands, but may be stale. After a restart, the copy begins at the
/// server's last snapshot. To read your own write, pass the write's index to
/// [`read_from`](LocalReader::read_from).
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
    /// Returns the replica's present copy of the resource at `path`.
    ///
    /// # Errors
    /// [`Error::Stopped`] if the server has stopped. [`Error::Refused`] while it has no copy, because the cluster has
    /// enough [standbys](crate::ReplicaBuilder::standbys).
    pub async fn read<R: Resource>(&self, path: &str) -> Result<LocalState<R>, Error> {
        self.read_from(path, Index::ZERO).await
    }

    /// Waits until the replica has applied the entry `index`, and returns its copy then. A replica that is
    /// cut off never gets the entry, so give the wait a timeout.
    ///
    /// # Errors
    /// [`Error::Stopped`] if the server has stopped. [`Error::Refused`] while it has no copy, because the cluster has
    /// enough [standbys](crate::ReplicaBuilder::standbys).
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
                "this replica has no copy of the data: read through its client, or raise the setting `standbys`"
                    .into(),
            )),
        }
    }
}

/// An immutable copy of a resource's state after one log entry. Any thread can read the copy.
///
/// While the program keeps a `LocalState`, the next command to the resource clones the state, as during a
/// snapshot. The clone is cheap if the large parts are in an [`OrdMap`](crate::resource::OrdMap).
/// [`LocalReader`] has an example.
pub struct LocalState<R> {
    index: Index,
    state: Option<SharedState<R>>,
}

impl<R: Resource> LocalState<R> {
    /// Returns the index of the last entry that the replica had applied.
    #[must_use]
    pub fn index(&self) -> Index {
        self.index
    }

    /// Returns the state. `None` if the path had no resource of this kind.
    #[must_use]
    pub fn get(&self) -> Option<&R> {
        self.state.as_deref()
    }

    /// Returns the id of the resource. A later resource at the same path has another one.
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

//! Calls that open, list and delete resources of any kind.

use std::sync::Arc;

use atomix_resource::management::{
    Deleted, Listed, ResourceSize, Resumed, delete, exists, list, resume, sizes,
};
use atomix_resource::{Resource, ResourceError, ResourceHandle, Sharing, open};
use atomix_session::Session;
use tokio::time::Instant;

use crate::{Atomix, DistributedPermissions, Error};

/// # Opening a resource of any kind
impl Atomix {
    /// Opens the resource at `path`, for example one of your own kind. The type of the handle selects the
    /// kind. A missing resource is created with the default configuration.
    ///
    /// All handles that one session gets for a path share one *instance*, so the resource sees them as one
    /// user.
    ///
    /// # Errors
    /// If the path is malformed or has a resource of another kind, or the cluster can't be reached.
    pub async fn get<R: ResourceHandle>(&self, path: &str) -> Result<R, Error>
    where
        <R::State as Resource>::Configuration: Default,
    {
        self.open(path, &Default::default(), Sharing::Shared).await
    }

    /// Prefer this to [`Atomix::get`] when a new resource needs a configuration. An existing resource keeps
    /// the configuration that it has. [`Sharing::Shared`] opens as `get` does, and [`Sharing::Own`] as
    /// [`Atomix::create`] does.
    ///
    /// # Errors
    /// As [`Atomix::get`], and if the resource refuses the configuration.
    pub async fn open<R: ResourceHandle>(
        &self,
        path: &str,
        configuration: &<R::State as Resource>::Configuration,
        sharing: Sharing,
    ) -> Result<R, Error> {
        self.open_with(|session| open(session, path, configuration, sharing)).await
    }

    /// Prefer this to [`Atomix::get`] when the resource must see this handle as a separate user. The handle
    /// gets a new instance, which for example competes for a lock with the other instances of this session.
    /// An existing resource is opened, and keeps its content.
    ///
    /// # Errors
    /// As [`Atomix::get`].
    pub async fn create<R: ResourceHandle>(&self, path: &str) -> Result<R, Error>
    where
        <R::State as Resource>::Configuration: Default,
    {
        self.open(path, &Default::default(), Sharing::Own).await
    }

    /// Opens a resource with `open`. If the session ends meanwhile, retries in the next one.
    pub(crate) async fn open_with<R, F: Future<Output = Result<R, ResourceError>>>(
        &self,
        open: impl Fn(&Arc<dyn Session>) -> F,
    ) -> Result<R, Error> {
        // The wait for a replica's server must not use up the time for retries.
        self.client().await?;
        let begun = Instant::now();
        loop {
            let session = self.session().await?;
            let present = session.client().map(|client| client.current());
            // Without the box, the caller's future would keep the room of the opening for its whole life.
            let opened = Box::pin(open(&session)).await;
            let has_ended = present.is_some_and(|present| present.state().is_final());
            if opened.is_ok() || !has_ended || begun.elapsed() >= self.inner.options.connect_timeout {
                return Ok(opened?);
            }
        }
    }
}

/// # Listing and managing resources
impl Atomix {
    /// Returns the kind of the resource at `path`, or `None` if there is none.
    ///
    /// # Errors
    /// As [`Atomix::get`].
    pub async fn exists(&self, path: &str) -> Result<Option<String>, Error> {
        Ok(exists(&self.session().await?, path).await?)
    }

    /// Returns the resources at a path and below it, ordered by path. `/` stands for all.
    ///
    /// # Errors
    /// As [`Atomix::get`].
    pub async fn keys(&self, under: &str) -> Result<Vec<Listed>, Error> {
        Ok(list(&self.session().await?, under).await?)
    }

    /// Returns the paths at and below `under` that the handle `R` can open, for example those of all locks.
    ///
    /// # Errors
    /// As [`Atomix::get`].
    pub async fn keys_of<R: ResourceHandle>(&self, under: &str) -> Result<Vec<String>, Error> {
        let kind = R::State::KIND;
        let kind = kind.strip_prefix("std/").unwrap_or(kind);
        let found = self.keys(under).await?.into_iter();
        Ok(found.filter(|listed| listed.kind == kind).map(|listed| listed.path).collect())
    }

    /// Lists resources as [`Atomix::keys`] does, with the entries and bytes of each. The servers update both
    /// counts with each change, so the call costs no more for large resources than for small ones.
    ///
    /// A resource of your own kind is measured in the background once it has more than 64 KiB. The reported
    /// size then lags by a second, or by longer for a very large resource.
    ///
    /// ```
    /// # async fn example(atomix: atomix::Atomix) -> Result<(), atomix::Error> {
    /// let largest = atomix.sizes("/").await?.into_iter().max_by_key(|size| size.bytes);
    /// if let Some(size) = largest {
    ///     println!("{} has {} entries in {} bytes", size.path, size.entries, size.bytes);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`Atomix::get`]. [`ResourceError::NotUnderstood`] if the leader has an earlier version.
    pub async fn sizes(&self, under: &str) -> Result<Vec<ResourceSize>, Error> {
        Ok(sizes(&self.session().await?, under).await?)
    }

    /// Deletes the resource at `path` with its content. Returns whether the resource existed. Handles of the
    /// deleted resource fail from their next operation on, even if a new resource is created at the same
    /// path.
    ///
    /// # Errors
    /// [`ResourceError::InUse`] if the resource has granted something, such as a
    /// lock that a client holds. Otherwise as [`Atomix::get`].
    pub async fn delete(&self, path: &str) -> Result<bool, Error> {
        Ok(delete(&self.session().await?, path, false).await? == Deleted::Gone)
    }

    /// Prefer this to [`Atomix::delete`] when the resource must go although it is in use, such as a lock that
    /// a client holds. The call revokes such grants first.
    ///
    /// [`Deleted::Revoking`] means that a holder still has its grant. The resource is deleted when the holder
    /// releases the grant, or when the holder's session ends. Until then, nothing else is granted at this
    /// path.
    ///
    /// # Errors
    /// As [`Atomix::get`].
    pub async fn delete_forced(&self, path: &str) -> Result<Deleted, Error> {
        Ok(delete(&self.session().await?, path, true).await?)
    }

    /// Resumes a resource that has [stopped](ResourceError::Stopped). All servers must run a later
    /// [revision](Resource::REVISION) of its code.
    ///
    /// # Errors
    /// As [`Atomix::get`].
    pub async fn resume(&self, path: &str) -> Result<Resumed, Error> {
        Ok(resume(&self.session().await?, path).await?)
    }

    /// Opens the rules and tokens of the cluster.
    ///
    /// # Errors
    /// As [`Atomix::get`], and if there are rules and this client lacks the right `manage` at `/`.
    pub async fn permissions(&self) -> Result<DistributedPermissions, Error> {
        self.get(crate::permissions::PATH).await
    }
}

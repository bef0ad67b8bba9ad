//! Methods that open, list and delete resources of any type.

use std::future::poll_fn;
use std::sync::Arc;

use atomix_resource::management::{
    Deleted, Listed, ResourceSize, Resumed, delete, exists, list, resume, sizes,
};
use atomix_resource::{Resource, ResourceError, ResourceHandle, Sharing, open};
use atomix_session::Session;
use tokio::time::Instant;

use crate::{Atomix, DistributedPermissions, Error};

/// # Opening a resource of any type
impl Atomix {
    /// Opens the resource at `path`, creating it with the default configuration if it doesn't exist.
    ///
    /// The handle type `R` determines the resource type, so this method also works for custom resources. If
    /// `path` has no leading slash, the client adds one.
    ///
    /// All handles that a session opens for the same path with this method count as a single user of the
    /// resource, which the API calls an *instance*. To get an independent handle, use [`Atomix::create`].
    ///
    /// # Errors
    /// Fails if the path is malformed, if a resource of a different type exists at the path, or if the
    /// cluster can't be reached.
    pub async fn get<R: ResourceHandle>(&self, path: &str) -> Result<R, Error>
    where
        <R::State as Resource>::Configuration: Default,
    {
        self.open(path, &Default::default(), Sharing::Shared).await
    }

    /// Opens the resource at `path`, creating it with the given configuration if it doesn't exist.
    ///
    /// An existing resource keeps its configuration.
    ///
    /// With [`Sharing::Shared`], the resource treats this handle and the session's other shared handles as a
    /// single user, as with [`Atomix::get`]. With [`Sharing::Own`], the handle counts as a separate user, as
    /// with [`Atomix::create`].
    ///
    /// # Errors
    /// Fails if the resource rejects the configuration, and for the same reasons as [`Atomix::get`].
    pub async fn open<R: ResourceHandle>(
        &self,
        path: &str,
        configuration: &<R::State as Resource>::Configuration,
        sharing: Sharing,
    ) -> Result<R, Error> {
        self.open_with(|session| open(session, path, configuration, sharing)).await
    }

    /// Opens an independent handle to the resource at `path`. The resource treats this handle as a separate
    /// user, even though it shares a session with the client's other handles.
    ///
    /// The handle still refers to the same data as every other handle for this path. The difference from
    /// [`Atomix::get`] matters for resources that track their users. For example, a lock handle from this
    /// method competes for the lock with the session's other handles.
    ///
    /// Despite its name, this method creates the resource only if it doesn't exist. An existing resource
    /// keeps its contents.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Atomix::get`].
    pub async fn create<R: ResourceHandle>(&self, path: &str) -> Result<R, Error>
    where
        <R::State as Resource>::Configuration: Default,
    {
        self.open(path, &Default::default(), Sharing::Own).await
    }

    /// Opens a resource by calling `open`. If the session ends during the call, retries in the next session
    /// until the connect timeout expires.
    pub(crate) async fn open_with<R, F: Future<Output = Result<R, ResourceError>>>(
        &self,
        open: impl Fn(&Arc<dyn Session>) -> F,
    ) -> Result<R, Error> {
        // Connect before starting the timer, so that waiting for a replica's server doesn't use up the time
        // for retries.
        self.client().await?;
        let begun = Instant::now();
        loop {
            let session = self.session().await?;
            let present = session.client().map(|client| client.current());
            // Box this large future. Otherwise, the caller's future would reserve space for it long after the
            // resource was opened.
            let mut opening = Box::pin(open(&session));
            let opened = poll_fn(|cx| self.owners.opening(|| opening.as_mut().poll(cx))).await;
            let has_ended = present.is_some_and(|present| present.state().is_final());
            if opened.is_ok() || !has_ended || begun.elapsed() >= self.inner.options.connect_timeout {
                return Ok(opened?);
            }
        }
    }
}

/// # Listing and managing resources
impl Atomix {
    /// Returns the type of the resource at `path`, or `None` if no resource exists there.
    ///
    /// # Errors
    /// Fails if the path is malformed or the cluster can't be reached.
    pub async fn exists(&self, path: &str) -> Result<Option<String>, Error> {
        Ok(exists(&self.session().await?, path).await?)
    }

    /// Lists the resources at and below the path `under`, sorted by path. Pass `/` to list all resources.
    ///
    /// # Errors
    /// Fails if the cluster can't be reached.
    pub async fn keys(&self, under: &str) -> Result<Vec<Listed>, Error> {
        Ok(list(&self.session().await?, under).await?)
    }

    /// Lists the paths of the resources at and below `under` that the handle type `R` can open.
    ///
    /// For example, you can use this method to find all locks.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Atomix::keys`].
    pub async fn keys_of<R: ResourceHandle>(&self, under: &str) -> Result<Vec<String>, Error> {
        let kind = R::State::KIND;
        let kind = kind.strip_prefix("std/").unwrap_or(kind);
        let found = self.keys(under).await?.into_iter();
        Ok(found.filter(|listed| listed.kind == kind).map(|listed| listed.path).collect())
    }

    /// Lists the resources at and below `under`, with the number of entries and bytes in each.
    ///
    /// The servers update these counts on every change, so the call is as cheap for large resources as for
    /// small ones.
    ///
    /// Custom resources that are larger than 64 KiB are measured in the background instead. Their reported
    /// size lags behind by about a second, or longer if the resource is very large.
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
    /// Fails for the same reasons as [`Atomix::keys`].
    pub async fn sizes(&self, under: &str) -> Result<Vec<ResourceSize>, Error> {
        Ok(sizes(&self.session().await?, under).await?)
    }

    /// Deletes the resource at `path` along with its contents, and returns whether it existed.
    ///
    /// All later operations on existing handles to the resource fail, even if a new resource is created at
    /// the same path. The exception is a resource that the cluster removes when it is unused, such as a lock,
    /// group or topic. A client that recovers its session creates such a resource again.
    ///
    /// Maps, values, counters, topics and groups are deleted even while clients are using them.
    ///
    /// # Errors
    /// Fails with [`ResourceError::InUse`] if the resource has a holder, such as a lock that is currently
    /// held. Also fails if the path is malformed or the cluster can't be reached.
    pub async fn delete(&self, path: &str) -> Result<bool, Error> {
        Ok(self.delete_with(path, false).await? == Deleted::Gone)
    }

    /// Deletes the resource at `path` even if it is in use. Any locks or permits that clients hold on the
    /// resource are revoked first.
    ///
    /// If a holder still has its lock or permit when the call completes, this method returns
    /// [`Deleted::Revoking`]. The resource is then deleted as soon as the holder releases it or the holder's
    /// session ends. Until then, no other client can acquire anything at this path.
    ///
    /// To delete a resource only if nobody holds it, use [`Atomix::delete`].
    ///
    /// # Errors
    /// Fails if the path is malformed or the cluster can't be reached.
    pub async fn delete_forced(&self, path: &str) -> Result<Deleted, Error> {
        self.delete_with(path, true).await
    }

    async fn delete_with(&self, path: &str, force: bool) -> Result<Deleted, Error> {
        let session = self.session().await?;
        self.owners.check()?;
        Ok(delete(&session, path, force).await?)
    }

    /// Resumes a [stopped](ResourceError::Stopped) resource after you have fixed its code.
    ///
    /// Before you call this method, you must deploy a newer [revision](Resource::REVISION) of the resource's
    /// code to all servers. Check the returned [`Resumed`] value, because the call also returns `Ok` if the
    /// resource remains stopped.
    ///
    /// # Errors
    /// Fails if the cluster can't be reached.
    pub async fn resume(&self, path: &str) -> Result<Resumed, Error> {
        Ok(resume(&self.session().await?, path).await?)
    }

    /// Opens the resource that stores the cluster's ACL rules and access tokens.
    ///
    /// # Errors
    /// Fails if the cluster has ACL rules and this client doesn't have the `manage` permission at `/`. Also
    /// fails for the same reasons as [`Atomix::get`].
    pub async fn permissions(&self) -> Result<DistributedPermissions, Error> {
        self.get(crate::permissions::PATH).await
    }
}

//! Views, which are local copies of a resource's contents that events keep up to date (L13).

mod changes;
mod copy;
mod updater;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use atomix_protocol::Sequence;
use atomix_session::Subscription;
use imbl::OrdMap;
use serde::de::DeserializeOwned;

pub use self::changes::ViewChanges;
use self::copy::Freshness;
use self::updater::Updater;
use super::handle::Handle;
use super::stream::StreamEnd;
use super::waiting::before;
use crate::error::ResourceError;
use crate::state::operation::{Answer, Apply, Operation};
use crate::state::resource::Resource;

/// A resource whose contents are key-value pairs that clients can mirror in a [`View`].
pub trait Content: Resource + Apply<Self::Watch> + Apply<Self::Unwatch> + Answer<Self::Page> {
    /// The type of the keys.
    type Key: Ord + Clone + DeserializeOwned + Send + Sync + 'static;
    /// The type of the values.
    type Value: Clone + PartialEq + DeserializeOwned + Send + Sync + 'static;
    /// The command that registers a watch for changes to the contents.
    type Watch: Operation<Reply: Send>;
    /// The command that cancels the watch.
    type Unwatch: Operation + From<Sequence> + 'static;
    /// The query that returns a page of the entries after a given key, in key order. A key of `None` requests
    /// the first page, and an empty page marks the end.
    type Page: Operation<Reply: Into<Vec<(Self::Key, Self::Value)>> + Send> + From<Option<Self::Key>>;

    /// Returns the command that registers a watch.
    fn watch() -> Self::Watch;

    /// Converts one of the resource's events into the change that a view should apply.
    fn told(event: Self::Event) -> Fact<Self::Key, Self::Value>;

    /// Returns `true` if no more entries followed this page at the time it was read.
    ///
    /// The default implementation returns `false`, so a view keeps reading until it gets an empty page. You
    /// should override it if ascending keys may be added continuously, because a view might then never reach
    /// an empty page.
    fn is_last(_page: &<Self::Page as Operation>::Reply) -> bool {
        false
    }

    /// Returns the approximate memory size of a key and its value, in bytes.
    ///
    /// A view uses this size to limit the changes that it queues for a slow reader. By default, only the
    /// length of the change's encoded event counts toward that limit.
    fn bytes(_key: &Self::Key, _value: &Self::Value) -> usize {
        0
    }
}

/// Tells a [`View`] how an event changed the resource's contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact<K, V> {
    /// The key now has this value, or was removed if the value is `None`.
    Is(K, Option<V>),
    /// All entries were removed.
    Cleared,
    /// The event doesn't affect the contents.
    Nothing,
    /// The resource was deleted.
    End,
}

/// A change to one entry of a [`View`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewChange<K, V> {
    /// The key of the entry that changed.
    pub key: K,
    /// The previous value, or `None` if the entry was added.
    pub before: Option<V>,
    /// The new value, or `None` if the entry was removed.
    pub now: Option<V>,
}

/// A local copy of a resource's contents that the client keeps up to date.
///
/// The client applies events to the copy as they arrive, so slow tasks in your application don't delay it.
///
/// If the client falls behind or recovers from a lost session, a background task reads the contents again,
/// and change streams receive the differences. Until that read completes, the copy is stale and
/// [`View::is_confirmed`] returns `false`. If the copy can never catch up, [`View::end`] returns the reason,
/// and [`View::values`] fails.
///
/// Clones of a view share the same copy, but each clone separately tracks which changes [`View::changed`] has
/// reported.
#[must_use = "dropping the view stops its updates"]
pub struct View<R: Content> {
    updater: Arc<Updater<R>>,
    /// The background task, which is canceled when the last clone is dropped.
    task: Arc<Subscription>,
    /// The latest version of the copy that this clone has seen.
    seen: AtomicU64,
}

impl<R: Content> View<R> {
    /// Creates a view by reading the resource's current contents and watching for changes.
    ///
    /// # Errors
    #[doc = crate::errors_doc!(watch)]
    pub async fn new(handle: Handle<R>) -> Result<Self, ResourceError> {
        let (updater, task) = Updater::start(handle).await?;
        let seen = AtomicU64::new(updater.version());
        Ok(View { updater, task: Arc::new(task), seen })
    }

    /// Returns a snapshot of the view's current contents, without contacting the cluster.
    ///
    /// While the client waits out an outage, this method returns the last known contents.
    ///
    /// # Errors
    /// Fails with the reason if the view has [ended](View::end), for example because the resource was
    /// deleted.
    ///
    /// Also fails with [`NotDone::SessionEnded`](atomix_session::NotDone::SessionEnded) while a lost guard
    /// blocks the client's recovery. The view works again once you drop that guard.
    pub fn values(&self) -> Result<OrdMap<R::Key, R::Value>, ResourceError> {
        self.updater.obstacle().map_or_else(|| Ok(self.last_known()), Err)
    }

    /// Returns a snapshot of the last known contents, even if the view is no longer being updated.
    #[must_use]
    pub fn last_known(&self) -> OrdMap<R::Key, R::Value> {
        self.updater.copy().values.clone()
    }

    /// Returns the reason why the view is no longer being updated, or `None` if it still is.
    ///
    /// A view ends when the resource is deleted, when the client ends, or when the client loses permission to
    /// read the resource.
    #[must_use]
    pub fn end(&self) -> Option<ResourceError> {
        self.updater.end()
    }

    /// Returns `true` if the client is in contact with the cluster and the view is in sync.
    ///
    /// A confirmed view includes every change that completed before the client's most recent contact with the
    /// cluster. It may still be missing newer changes.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        let session = self.updater.handle.session();
        self.updater.freshness() == Freshness::Exact && session.valid_until() > session.now()
    }

    /// Waits until the view includes all changes that completed before this call.
    ///
    /// # Errors
    #[doc = crate::errors_doc!(read)]
    pub async fn refresh(&self) -> Result<(), ResourceError> {
        let updater = &self.updater;
        let attempt = |present: Handle<R>| async move {
            loop {
                updater.read(&present).await?;
                // The response to this query arrives only after the events of all earlier changes.
                present.synchronize().await?;
                if updater.freshness() == Freshness::Exact {
                    return Ok(());
                }
            }
        };
        updater.handle.in_open_session(attempt).await
    }

    /// Waits for a change that this clone of the view hasn't seen yet, and then marks all changes as seen.
    ///
    /// As with tokio's `watch` channel, this method returns immediately if the view changed since the
    /// previous call. It is cancel safe: if you drop the future, no change is marked as seen.
    ///
    /// It also counts as a change when a lost guard has blocked the client's recovery for a second, because
    /// reads of the view then fail.
    ///
    /// # Errors
    /// Returns [`StreamEnd::Ended`] if the view has [ended](View::end) and this clone has seen all changes.
    /// Returns [`StreamEnd::RecoveryBlocked`] while a lost guard has blocked the client's recovery for longer
    /// than the operation timeout.
    pub async fn changed(&self) -> Result<(), StreamEnd> {
        let changed = self.updater.version_after(self.seen.load(Ordering::Relaxed));
        let version = before(changed, self.updater.handle.recovery_blocked()).await;
        let version = version.ok_or(StreamEnd::RecoveryBlocked)??;
        self.seen.fetch_max(version, Ordering::Relaxed);
        Ok(())
    }

    /// Returns `true` if there is a change that this clone of the view hasn't seen yet.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        self.updater.version() > self.seen.load(Ordering::Relaxed)
    }

    /// Marks all changes so far as seen by this clone of the view.
    pub fn mark_unchanged(&self) {
        self.seen.fetch_max(self.updater.version(), Ordering::Relaxed);
    }

    /// Returns a stream of all changes to the view from now on.
    pub fn changes(&self) -> ViewChanges<R> {
        ViewChanges::new(self.clone())
    }
}

impl<R: Content> Clone for View<R> {
    fn clone(&self) -> Self {
        let seen = AtomicU64::new(self.seen.load(Ordering::Relaxed));
        View { updater: self.updater.clone(), task: self.task.clone(), seen }
    }
}

impl<R: Content> fmt::Debug for View<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").field("handle", &self.updater.handle).finish_non_exhaustive()
    }
}

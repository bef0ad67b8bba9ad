//! A local copy of a resource's content, which events keep up to date (L13).

mod changes;
mod copy;
mod updater;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use atomix_protocol::Sequence;
use atomix_session::{SessionEnd, Subscription};
use imbl::OrdMap;
use serde::de::DeserializeOwned;

pub use self::changes::ViewChanges;
use self::copy::Freshness;
use self::updater::Updater;
use super::handle::Handle;
use super::stream::StreamEnd;
use crate::error::ResourceError;
use crate::state::operation::{Answer, Apply, Operation};
use crate::state::resource::Resource;

/// A resource whose content clients can copy: values by their keys.
pub trait Content: Resource + Apply<Self::Watch> + Apply<Self::Unwatch> + Answer<Self::Page> {
    /// Names a value.
    type Key: Ord + Clone + DeserializeOwned + Send + Sync + 'static;
    /// A value.
    type Value: Clone + PartialEq + DeserializeOwned + Send + Sync + 'static;
    /// The command that registers a watch.
    type Watch: Operation<Reply: Send>;
    /// The command that ends a watch.
    type Unwatch: Operation + From<Sequence> + 'static;
    /// The query that returns the values behind a key, in their order. An empty page is the last one.
    type Page: Operation<Reply: Into<Vec<(Self::Key, Self::Value)>> + Send> + From<Option<Self::Key>>;

    /// Registers a watch.
    fn watch() -> Self::Watch;

    /// Returns the change of the content that an event reports.
    fn told(event: Self::Event) -> Fact<Self::Key, Self::Value>;

    /// Returns whether no values followed this page when it was read. By default only an empty page is the
    /// last one, which a view never reaches while ascending keys keep coming.
    fn is_last(_page: &<Self::Page as Operation>::Reply) -> bool {
        false
    }

    /// Returns about how many bytes a key and its value keep in memory. It bounds the changes that wait for a
    /// slow reader.
    ///
    /// By default, a change counts only with the length of its event.
    fn bytes(_key: &Self::Key, _value: &Self::Value) -> usize {
        0
    }
}

/// A change of the content, as an event reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact<K, V> {
    /// The key has this value now, or none.
    Is(K, Option<V>),
    /// No key has a value any more.
    Cleared,
    /// Nothing.
    Nothing,
    /// The resource was deleted.
    End,
}

/// A change of a value in a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewChange<K, V> {
    /// The key.
    pub key: K,
    /// The value before. `None` if the key had none.
    pub before: Option<V>,
    /// The value now. `None` if the key has none any more.
    pub now: Option<V>,
}

/// A local copy of what a resource holds. Events update it while they arrive, so slow tasks of the program do
/// not delay it.
///
/// If the client was too slow, or has recovered, a background task reads the copy again, and streams get the
/// differences. Until then the copy is old, and [`View::is_confirmed`] returns false. If the copy can't catch
/// up any more, [`View::end`] returns why.
///
/// Clones share the copy. Each clone remembers for itself which changes [`View::changed`] has reported.
#[must_use = "dropping it ends the view"]
pub struct View<R: Content> {
    updater: Arc<Updater<R>>,
    /// The background task, which stops with the last clone.
    task: Arc<Subscription>,
    /// Version of the copy that this clone has seen.
    seen: AtomicU64,
}

impl<R: Content> View<R> {
    /// Copies what a resource holds.
    ///
    /// # Errors
    #[doc = crate::errors_doc!(watch)]
    pub async fn new(handle: Handle<R>) -> Result<Self, ResourceError> {
        let (updater, task) = Updater::start(handle).await?;
        let seen = AtomicU64::new(updater.version());
        Ok(View { updater, task: Arc::new(task), seen })
    }

    /// Returns the values as they are now. After the [end](View::end), these are the last known values.
    #[must_use]
    pub fn values(&self) -> OrdMap<R::Key, R::Value> {
        self.updater.copy().values.clone()
    }

    /// Returns the values, or fails if the copy can't catch up any more. If the program has closed the client
    /// itself, the call still returns the last known values.
    ///
    /// # Errors
    /// The reason that [`View::end`] returns, for example that the resource was deleted.
    pub fn try_values(&self) -> Result<OrdMap<R::Key, R::Value>, ResourceError> {
        match self.end() {
            Some(end) if self.updater.handle.session().end() != Some(SessionEnd::Closed) => Err(end),
            _ => Ok(self.values()),
        }
    }

    /// Returns why the copy can't catch up any more: the resource was deleted, the client has ended, or it
    /// may not read the resource.
    #[must_use]
    pub fn end(&self) -> Option<ResourceError> {
        self.updater.end()
    }

    /// Returns whether the copy has all changes that completed before the client was last in contact with the
    /// cluster, and the client is in contact.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        let session = self.updater.handle.session();
        self.updater.freshness() == Freshness::Exact && session.valid_until() > session.now()
    }

    /// Waits until the copy has all changes that completed before this call.
    ///
    /// # Errors
    #[doc = crate::errors_doc!(read)]
    pub async fn refresh(&self) -> Result<(), ResourceError> {
        let updater = &self.updater;
        let attempt = |present: Handle<R>| async move {
            loop {
                updater.read(&present).await?;
                // The answer arrives after all events that precede it.
                present.synchronize().await?;
                if updater.freshness() == Freshness::Exact {
                    return Ok(());
                }
            }
        };
        updater.handle.in_open_session(attempt).await
    }

    /// Waits for a change that this clone has not seen, and marks all changes so far as seen. As with tokio's
    /// `watch`, a change between two calls is remembered. If the future is dropped, nothing is marked.
    ///
    /// # Errors
    /// [`StreamEnd::Ended`] if all changes were seen, and the view has [ended](View::end).
    pub async fn changed(&self) -> Result<(), StreamEnd> {
        let version = self.updater.version_after(self.seen.load(Ordering::Relaxed)).await?;
        self.seen.fetch_max(version, Ordering::Relaxed);
        Ok(())
    }

    /// Returns whether there is a change that this clone has not seen.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        self.updater.version() > self.seen.load(Ordering::Relaxed)
    }

    /// Marks all changes so far as seen by this clone.
    pub fn mark_unchanged(&self) {
        self.seen.fetch_max(self.updater.version(), Ordering::Relaxed);
    }

    /// Returns all later changes.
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

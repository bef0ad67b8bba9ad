//! The methods that watch a map, and the code that registers a watch with the servers.

use std::borrow::Borrow;
use std::pin::Pin;
use std::sync::Arc;

use atomix_resource::stream::EventStream;
use atomix_resource::{Call, Consistency, PerSession, ResourceError, Sequence};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::backend::MapBackend;
use super::changes::MapStream;
use super::dispatch::{IndexedEvent, SessionWatches};
use super::range::KeyRange;
use super::{DistributedMap, example};
use crate::map::error::MapError;
use crate::map::table::Span;
use crate::map::table::op::{Entry, Page, Range, Scope};

/// # Watching for changes
impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Starts watching the whole map, and returns a stream of its changes.
    ///
    /// The stream receives every change that happens after this call completes. To stop watching, drop the
    /// stream.
    ///
    #[doc = example!(r#"
# use atomix_collections::MapChange;
let mut changes = map.watch().await?;
map.put("a", &1).await?;
map.put("a", &2).await?;
let MapChange::Added { key, entry } = changes.next().await? else { panic!() };
assert_eq!((key.as_str(), entry.value), ("a", 1));
let MapChange::Updated { old, new, .. } = changes.next().await? else { panic!() };
assert_eq!((old, new.value), (entry, 2));
"#)]
    ///
    /// # Errors
    /// Fails with [`MapRefusal::TooManyWatches`](crate::map::MapRefusal::TooManyWatches) if the map already
    /// has the maximum number of watches.
    ///
    #[doc = atomix_resource::errors_doc!(watch)]
    pub fn watch(&self) -> impl Future<Output = Result<MapStream<K, V>, MapError>> + Send + use<K, V> {
        self.watch_scope(Ok(Scope::All))
    }

    /// Starts watching a single key, and returns a stream of its changes.
    ///
    /// The stream receives every change to `key` that happens after this call completes. To stop watching,
    /// drop the stream.
    ///
    #[doc = example!(r#"
# use atomix_collections::MapChange;
map.put("a", &1).await?;
let mut changes = map.watch_key("a").await?.current_first();
map.put("b", &2).await?;
map.remove("a").await?;
assert!(matches!(changes.next().await?, MapChange::Current { entry, .. } if entry.value == 1));
assert!(matches!(changes.next().await?, MapChange::Removed { old: Some(old), .. } if old.value == 1));
"#)]
    ///
    /// # Errors
    /// - Fails with [`MapRefusal::TooManyWatches`](crate::map::MapRefusal::TooManyWatches) if the map already
    ///   has the maximum number of watches.
    /// - Fails with [`MapRefusal::KeyTooLong`](crate::map::MapRefusal::KeyTooLong) if the encoded key is too
    ///   long.
    ///
    #[doc = atomix_resource::errors_doc!(watch)]
    pub fn watch_key<Q>(
        &self,
        key: &Q,
    ) -> impl Future<Output = Result<MapStream<K, V>, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.watch_scope(self.backend.encoding().key(key).map(Scope::Key))
    }

    /// Starts watching a range of keys, and returns a stream of their changes.
    ///
    /// The stream receives every change in the range that happens after this call completes. To stop
    /// watching, drop the stream.
    ///
    #[doc = example!(r#"
# use atomix_collections::MapChange;
# use atomix_collections::map::Prefix;
let mut changes = map.watch_range(Prefix("eu/")).await?;
map.put("us/boston", &1).await?;
map.put("eu/paris", &2).await?;
assert!(matches!(changes.next().await?, MapChange::Added { key, .. } if key == "eu/paris"));
"#)]
    ///
    /// # Errors
    /// - Fails with [`MapRefusal::TooManyWatches`](crate::map::MapRefusal::TooManyWatches) if the map already
    ///   has the maximum number of watches.
    /// - Fails with [`MapRefusal::KeyTooLong`](crate::map::MapRefusal::KeyTooLong) if an encoded bound of the
    ///   range is too long.
    /// - Fails with [`MapError::EarlierMap`] if the map was created by Atomix 0.1.0.
    ///
    #[doc = atomix_resource::errors_doc!(watch)]
    pub fn watch_range<R: KeyRange>(
        &self,
        keys: R,
    ) -> impl Future<Output = Result<MapStream<K, V>, MapError>> + Send + use<K, V, R> {
        self.watch_scope(keys.span().map(Scope::Span))
    }

    pub(crate) fn watch_scope(
        &self,
        scope: Result<Scope, ResourceError>,
    ) -> impl Future<Output = Result<MapStream<K, V>, MapError>> + Send + use<K, V> {
        let backend = self.backend.clone();
        let watching = self.watching.clone();
        let queue = self.queue;
        let subscriber = scope.map(|scope| Subscriber { backend, watching, queue, scope });
        let submitted = subscriber.map(|subscriber| (subscriber.register_in_open_session(), subscriber));
        async move {
            let (registered, subscriber) = submitted?;
            Ok(MapStream::new(subscriber, registered.await??))
        }
    }
}

/// Everything that is needed to register a watch, either in the current session or again after a recovery.
#[derive(Clone)]
pub(super) struct Subscriber {
    pub(super) backend: MapBackend,
    watching: Arc<PerSession<SessionWatches>>,
    /// The maximum number of unread changes that the stream buffers.
    queue: usize,
    pub(super) scope: Scope,
}

/// A watch that the servers accepted, from which a `MapStream` can be built.
pub(super) struct ServerWatch {
    pub(super) registration: Registration,
    pub(super) events: EventStream<IndexedEvent>,
    /// For a single-key watch, the key's entry at the time of registration.
    pub(super) holds: Option<Entry>,
}

/// The outcome of registering a watch. The inner error is a rejection, which is kept separate because
/// retrying in a new session wouldn't help.
type Outcome = Result<Result<ServerWatch, MapError>, ResourceError>;

impl Subscriber {
    fn register_in_open_session(&self) -> Pin<Box<dyn Future<Output = Outcome> + Send>> {
        let this = self.clone();
        match &self.backend {
            MapBackend::Table(table) => {
                Box::pin(table.in_open_session(move |present| this.register(MapBackend::Table(present))))
            }
            MapBackend::Legacy(map) => {
                Box::pin(map.in_open_session(move |present| this.register(MapBackend::Legacy(present))))
            }
        }
    }

    /// Immediately submits the command that registers the watch. The backend `present` must be bound to a
    /// single session.
    pub(super) fn register(&self, present: MapBackend) -> impl Future<Output = Outcome> + Send + use<> {
        let (feed, mut events) = EventStream::unstarted(self.queue);
        let watching = present.watching(&self.watching);
        // Add the stream to the dispatcher before submitting the command, or it could miss the first events.
        let number = watching.add(&self.scope, feed);
        let mut registration =
            Registration { backend: present, watch: None, scope: self.scope.clone(), number, watching };
        let Registration { backend, watch, scope, .. } = &mut registration;
        let call = backend.watch(scope.clone(), |sequence| *watch = Some(sequence));
        async move {
            let reply = match call {
                Ok(call) => call.await,
                Err(refusal) => return Ok(Err(refusal)),
            };
            if reply.as_ref().map_or_else(ResourceError::is_not_done, |(_, holds)| holds.is_err()) {
                registration.watch = None;
            }
            let (at, holds) = reply?;
            events.start_after(at);
            Ok(holds.map(|holds| ServerWatch { registration, events, holds }).map_err(MapError::Refused))
        }
    }
}

/// Keeps a stream's watch registered. Dropping it cancels the watch, which works on any thread and doesn't
/// need a runtime.
pub(super) struct Registration {
    backend: MapBackend,
    /// The sequence number of the command that registered the watch, or `None` if the servers have no watch
    /// to remove.
    pub(super) watch: Option<Sequence>,
    scope: Scope,
    /// The number that identifies the stream in `watching`.
    number: u64,
    watching: Arc<SessionWatches>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.watching.remove(&self.scope, self.number);
        if let Some(watch) = self.watch {
            self.backend.unwatch(watch);
        }
    }
}

impl Registration {
    /// Requests the page of watched entries that follows the key `last`.
    ///
    /// A sequential read is sufficient. It is sent after the watch was registered, so it sees a state that is
    /// at least as new as the registration.
    pub(super) fn page(&self, last: Option<&Bytes>) -> Result<Call<Page>, MapError> {
        let span = match &self.scope {
            Scope::Span(span) => span.clone(),
            Scope::All | Scope::Key(_) => Span::default(),
        };
        let range = Range { span, is_backwards: false, limit: u64::MAX };
        self.backend.page(&range, last, Consistency::Sequential)
    }
}

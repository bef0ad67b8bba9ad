//! Watching a map: registering streams for its changes.

use std::borrow::Borrow;
use std::sync::{Arc, Mutex};

use atomix_resource::stream::{EventStream, stream};
use atomix_resource::{Call, Consistency, ResourceError, Sequence};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::changes::MapStream;
use super::dispatch::{Received, StreamInput, Watching, locked};
use super::error::MapError;
use super::handle::{DistributedMap, example};
use super::op::{Entry, MapRefusal, Page};
use super::opened::Opened;
use super::range::KeyRange;
use crate::table::Span;
use crate::table::op::{Range, Scope};

/// Watching for changes.
impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Watches all keys. Once this has returned the stream, every later change arrives.
    ///
    /// To end the watch, drop the future or the stream.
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
    /// [`MapRefusal::TooManyWatches`]; *not done*; *unknown*. After an error, nothing is watched.
    pub fn watch(&self) -> impl Future<Output = Result<MapStream<K, V>, MapError>> + Send + use<K, V> {
        registered(Registering::new(self, Scope::All))
    }

    /// Watches one key. Once this has returned the stream, every later change of the key arrives.
    ///
    /// To end the watch, drop the future or the stream.
    ///
    #[doc = example!(r#"
# use atomix_collections::MapChange;
map.put("a", &1).await?;
let mut changes = map.watch_key("a").await?.current_first();
map.put("b", &2).await?;
map.remove("a").await?;
assert!(matches!(changes.next().await?, MapChange::Current { entry, .. } if entry.value == 1));
assert!(matches!(changes.next().await?, MapChange::Removed { old, .. } if old.value == 1));
"#)]
    ///
    /// # Errors
    /// [`MapRefusal::TooManyWatches`], [`MapRefusal::KeyTooLong`]; *not done*; *unknown*. After an error,
    /// nothing is watched.
    pub fn watch_key<Q>(
        &self,
        key: &Q,
    ) -> impl Future<Output = Result<MapStream<K, V>, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let key = self.opened.encoding().key(key).map_err(MapError::from);
        registered(key.and_then(|key| Registering::new(self, Scope::Key(key))))
    }

    /// Watches a range of keys. Once this has returned the stream, every later change of them arrives.
    ///
    /// To end the watch, drop the future or the stream.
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
    /// [`MapError::EarlierMap`]; otherwise as [`DistributedMap::watch_key`].
    pub fn watch_range<R: KeyRange>(
        &self,
        keys: R,
    ) -> impl Future<Output = Result<MapStream<K, V>, MapError>> + Send + use<K, V, R> {
        self.watch_span(keys.span())
    }

    pub(crate) fn watch_span(
        &self,
        span: Result<Span, ResourceError>,
    ) -> impl Future<Output = Result<MapStream<K, V>, MapError>> + Send + use<K, V> {
        registered(span.map_err(MapError::from).and_then(|span| Registering::new(self, Scope::Span(span))))
    }
}

/// A watch whose registration was submitted. Dropping this ends the watch.
struct Registering {
    registration: Registration,
    call: Call<Result<Option<Entry>, MapRefusal>>,
    events: EventStream<Received>,
}

impl Registering {
    fn new<K, V>(map: &DistributedMap<K, V>, scope: Scope) -> Result<Self, MapError> {
        let (feed, events) = stream(map.queue);
        let input = Arc::new(Mutex::new(StreamInput::new(feed, map.queue)));
        let opened = map.opened.present();
        let watching = opened.watching(&map.watching);
        // Add the stream before the command is submitted. Otherwise it could miss the first events.
        watching.inputs.add(&scope, &input);
        let mut registration = Registration { opened: opened.clone(), watch: None, scope, input, watching };
        let scope = registration.scope.clone();
        let call = opened.watch(scope, |sequence| registration.watch = Some(sequence))?;
        Ok(Registering { registration, call, events })
    }
}

async fn registered<K, V>(registering: Result<Registering, MapError>) -> Result<MapStream<K, V>, MapError> {
    let Registering { mut registration, call, events } = registering?;
    let done = call.await.map_err(MapError::Resource);
    match done.and_then(|(at, reply)| Ok((at, reply.map_err(MapError::Refused)?))) {
        Ok((at, holds)) => {
            locked(&registration.input).registered(at);
            let key = match &registration.scope {
                Scope::Key(key) => Some(key.clone()),
                Scope::All | Scope::Span(_) => None,
            };
            Ok(MapStream::new(registration, events, key, holds))
        }
        Err(error) => {
            if error.is_not_done() {
                registration.forget_watch();
            }
            Err(error)
        }
    }
}

/// The registration of a stream. Dropping it ends the watch, on any thread and without a runtime.
pub(super) struct Registration {
    pub(super) opened: Opened,
    /// Sequence number of the command that registered the watch. `None` if the servers have no watch to
    /// remove.
    watch: Option<Sequence>,
    scope: Scope,
    input: Arc<Mutex<StreamInput>>,
    watching: Arc<Watching>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.watching.inputs.remove(&self.scope, &self.input);
        if let Some(watch) = self.watch {
            self.opened.unwatch(watch);
        }
    }
}

impl Registration {
    /// Forgets the watch, because the servers have none. Dropping this then sends no command.
    pub(super) fn forget_watch(&mut self) {
        self.watch = None;
    }

    /// Reads a page of entries. A sequential read that is sent after the registration sees at least the state
    /// at the registration.
    pub(super) fn page(&self, last: Option<&Bytes>) -> Result<Call<Page>, MapError> {
        let span = match &self.scope {
            Scope::Span(span) => span.clone(),
            Scope::All | Scope::Key(_) => Span::default(),
        };
        let range = Range { span, is_backwards: false, limit: u64::MAX };
        self.opened.page(&range, last, Consistency::Sequential)
    }
}

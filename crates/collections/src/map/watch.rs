//! Watching a map: registering streams for its changes.

use std::borrow::Borrow;
use std::sync::{Arc, Mutex};

use atomix_resource::stream::stream;
use atomix_resource::{Call, Consistency, ResourceError, Sequence};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::changes::MapStream;
use super::dispatch::{StreamInput, Watching, locked};
use super::error::MapError;
use super::handle::{DistributedMap, example};
#[cfg(doc)]
use super::op::MapRefusal;
use super::op::Page;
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
        self.watch_scope(Ok(Scope::All))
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
        self.watch_scope(self.opened.encoding().key(key).map(Scope::Key))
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
        self.watch_scope(keys.span().map(Scope::Span))
    }

    pub(crate) fn watch_scope(
        &self,
        scope: Result<Scope, ResourceError>,
    ) -> impl Future<Output = Result<MapStream<K, V>, MapError>> + Send + use<K, V> {
        let (feed, events) = stream(self.queue);
        let submitted = scope.map_err(MapError::from).and_then(|scope| {
            let input = Arc::new(Mutex::new(StreamInput::new(feed, self.queue)));
            let opened = self.opened.present();
            let watching = opened.watching(&self.watching);
            // Add the stream before the command is submitted. Otherwise it could miss the first events.
            watching.inputs.add(&scope, &input);
            let mut registration = Registration { opened, watch: None, scope, input, watching };
            let Registration { opened, watch, scope, .. } = &mut registration;
            let call = opened.watch(scope.clone(), |sequence| *watch = Some(sequence))?;
            Ok((registration, call))
        });
        async move {
            let (mut registration, call) = submitted?;
            let reply = call.await.map_err(MapError::Resource);
            let reply = reply.and_then(|(at, holds)| Ok((at, holds.map_err(MapError::Refused)?)));
            if reply.as_ref().is_err_and(MapError::is_not_done) {
                registration.watch = None;
            }
            let (at, holds) = reply?;
            locked(&registration.input).registered(at);
            let key = if let Scope::Key(key) = &registration.scope { Some(key.clone()) } else { None };
            Ok(MapStream::new(registration, events, key, holds))
        }
    }
}

/// The registration of a stream. Dropping it ends the watch, on any thread and without a runtime.
pub(super) struct Registration {
    pub(super) opened: Opened,
    /// Sequence number of the command that registered the watch. `None` if the servers have no watch to
    /// remove.
    pub(super) watch: Option<Sequence>,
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

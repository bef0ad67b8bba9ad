//! Watching a map: registering for changes, and passing events to streams.
//!
//! The servers send each change once to an instance, even if several of its streams cover the key. The open
//! map then passes the event to those streams.
//!
//! A stream must not return changes that precede its own registration. But its instance can get such changes,
//! because of earlier registrations. So each stream drops the events up to the index of its registration.

use std::borrow::Borrow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use atomix_resource::stream::{EventStream, Feed, stream};
use atomix_resource::{Call, Consistency, Index, ResourceError, Sequence, Subscription};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::changes::{MapStream, WatchEnd};
use super::error::MapError;
use super::handle::{DistributedMap, example};
use super::op::{Entry, MapEvent, MapRefusal, Page};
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
        let early = EarlyEvents { newest: VecDeque::new(), room: map.queue, missing: Index::ZERO };
        let input = Arc::new(Mutex::new(StreamInput { feed, early: Some(early) }));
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

/// The index of an event, and the event. An error takes the place of an event that can't be read.
pub(super) type Received = (Index, Result<MapEvent, WatchEnd>);

/// Passes the events of an open map to its streams, in one session. The map's clones and streams share this. When
/// the last of them is dropped, the subscription ends.
pub(super) struct Watching {
    inputs: Arc<StreamInputs>,
    _events: Subscription,
}

impl Watching {
    pub(super) fn new(opened: &Opened) -> Self {
        let inputs = Arc::new(StreamInputs::default());
        let sink = Sink(inputs.clone());
        let events = opened.events(move |index, event| sink.0.dispatch(index, event.map_err(WatchEnd::from)));
        Watching { inputs, _events: events }
    }
}

/// The part of an open map that the session holds. Once the session has ended, it drops this, which ends the
/// streams.
struct Sink(Arc<StreamInputs>);

impl Drop for Sink {
    fn drop(&mut self) {
        let ended = std::mem::take(&mut *locked(&self.0.0));
        ended.values().flatten().for_each(|input| locked(input).feed.end());
    }
}

/// Streams by what they watch.
type ByScope = BTreeMap<Scope, Vec<Arc<Mutex<StreamInput>>>>;

/// The streams of an open map. The session's lock may be held when this lock is taken. So never use the
/// session while holding this lock.
#[derive(Default)]
struct StreamInputs(Mutex<ByScope>);

impl StreamInputs {
    fn add(&self, scope: &Scope, input: &Arc<Mutex<StreamInput>>) {
        locked(&self.0).entry(scope.clone()).or_default().push(input.clone());
    }

    fn remove(&self, scope: &Scope, input: &Arc<Mutex<StreamInput>>) {
        let mut inputs = locked(&self.0);
        if let Some(same) = inputs.get_mut(scope) {
            same.retain(|other| !Arc::ptr_eq(other, input));
            if same.is_empty() {
                inputs.remove(scope);
            }
        }
    }

    /// Passes an event to all streams that cover its key. They share the bytes of the event.
    fn dispatch(&self, index: Index, event: Result<MapEvent, WatchEnd>) {
        let inputs = locked(&self.0);
        let receive = |input: &Arc<Mutex<StreamInput>>| locked(input).receive((index, event.clone()));
        match &event {
            Ok(
                MapEvent::Added { key, .. } | MapEvent::Updated { key, .. } | MapEvent::Removed { key, .. },
            ) => {
                let exact = [inputs.get(&Scope::All), inputs.get(&Scope::Key(key.clone()))];
                let ranges = inputs.range(Scope::Span(Span::default())..);
                let ranges = ranges.filter(|(scope, _)| scope.covers(key)).map(|(_, inputs)| inputs);
                exact.into_iter().flatten().chain(ranges).flatten().for_each(receive);
            }
            Ok(MapEvent::Cleared | MapEvent::Deleted) | Err(_) => inputs.values().flatten().for_each(receive),
        }
    }
}

/// The input of one stream.
struct StreamInput {
    feed: Feed<Received>,
    early: Option<EarlyEvents>,
}

/// Events that arrive before the index of the registration is known. Some of them may precede the
/// registration, and must not make the stream lag. So only the newest events are kept.
struct EarlyEvents {
    newest: VecDeque<Received>,
    room: usize,
    /// Index of the last event that was dropped for want of room.
    missing: Index,
}

impl StreamInput {
    fn receive(&mut self, event: Received) {
        let Some(early) = &mut self.early else { return self.feed.push(event) };
        if early.newest.len() == early.room {
            early.missing = early.newest.pop_front().map_or(early.missing, |(index, _)| index);
        }
        early.newest.push_back(event);
    }

    /// Sets the index of the registration. The stream gets only the events after it. If one of them was
    /// dropped, the stream ends as lagged.
    fn registered(&mut self, at: Index) {
        let Some(early) = self.early.take() else { return };
        if early.missing > at {
            self.feed.push((early.missing, Err(WatchEnd::Lagged)));
            return self.feed.end();
        }
        early.newest.into_iter().filter(|(index, _)| *index > at).for_each(|event| self.feed.push(event));
    }
}

/// Locks a mutex. Poisoning can be ignored: code that holds these locks does not panic, and leaves the data
/// valid at every step.
fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

//! Passing the events of an open map to its streams.
//!
//! The servers send each change once to an instance, even if several of its streams cover the key. One
//! dispatcher, which the handles of the instance share, decodes the event and passes it to those streams.
//!
//! A stream must not return changes that precede its own registration. But its instance can get such changes,
//! because of earlier registrations. So each stream drops the events up to the index of its registration.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use atomix_resource::stream::Feed;
use atomix_resource::{Handle, Index, Resource, Subscription};

use crate::map::error::WatchEnd;
use crate::map::table::op::{MapEvent, Scope};
use crate::map::table::spans::Spans;

/// The index of an event, and the event. An error takes the place of an event that can't be read.
pub(super) type IndexedEvent = (Index, Result<MapEvent, WatchEnd>);

/// The streams of an open map in one session. The map's clones and streams share this.
pub(super) struct SessionWatches {
    inputs: Arc<Mutex<Inputs>>,
    _dispatcher: Arc<dyn Any + Send + Sync>,
}

/// Passes the events of an instance to its streams. When the last handle or stream that uses it is dropped,
/// the subscription ends.
struct Dispatcher<R> {
    handle: Handle<R>,
    inputs: Arc<Mutex<Inputs>>,
    _events: Subscription,
}

impl SessionWatches {
    /// `handle` is [present](Handle::present).
    pub(super) fn new<R: Resource<Event = MapEvent>>(handle: &Handle<R>) -> Self {
        let create = || {
            let inputs = Arc::<Mutex<Inputs>>::default();
            let sink = Sink(inputs.clone());
            let events = handle.sized_events(move |index, event, bytes| {
                sink.receive((index, event.map_err(WatchEnd::from)), bytes)
            });
            Arc::new(Dispatcher { handle: handle.clone(), inputs, _events: events })
        };
        let dispatcher = handle.shared(|dispatcher: &Dispatcher<R>| &dispatcher.handle, create);
        SessionWatches { inputs: dispatcher.inputs.clone(), _dispatcher: dispatcher }
    }

    /// Adds a stream, and returns its number.
    pub(super) fn add(&self, scope: &Scope, feed: Feed<IndexedEvent>) -> u64 {
        let mut inputs = locked(&self.inputs);
        inputs.last += 1;
        let number = inputs.last;
        if let Scope::Span(span) = scope {
            inputs.spans.insert(span);
        }
        inputs.feeds.entry(scope.clone()).or_default().insert(number, feed);
        number
    }

    pub(super) fn remove(&self, scope: &Scope, number: u64) {
        let mut inputs = locked(&self.inputs);
        let Some(same) = inputs.feeds.get_mut(scope) else { return };
        same.remove(&number);
        if same.is_empty() {
            inputs.feeds.remove(scope);
            if let Scope::Span(span) = scope {
                inputs.spans.remove(span);
            }
        }
    }
}

/// The streams of an instance. The session's lock may be held when their lock is taken. So never use the
/// session while holding their lock.
#[derive(Default)]
struct Inputs {
    /// The streams by what they watch, each with its number.
    feeds: BTreeMap<Scope, BTreeMap<u64, Feed<IndexedEvent>>>,
    /// The watched ranges. Invariant: derived from `feeds`.
    spans: Spans,
    /// Number of the last stream.
    last: u64,
}

/// The part of a dispatcher that the session holds. Once the session has ended, it drops this, which ends the
/// streams.
struct Sink(Arc<Mutex<Inputs>>);

impl Sink {
    /// Passes an event of this length to all streams that cover its key. They share the bytes of the event.
    fn receive(&self, received: IndexedEvent, bytes: usize) {
        let Inputs { feeds, spans, .. } = &mut *locked(&self.0);
        let push = |same: &mut BTreeMap<u64, Feed<IndexedEvent>>| {
            for feed in same.values_mut() {
                feed.push_sized(received.clone(), bytes);
            }
        };
        match &received.1 {
            Ok(
                MapEvent::Added { key, .. } | MapEvent::Updated { key, .. } | MapEvent::Removed { key, .. },
            ) => {
                let mut push_to = |scope: Scope| {
                    if let Some(same) = feeds.get_mut(&scope) {
                        push(same);
                    }
                };
                push_to(Scope::All);
                push_to(Scope::Key(key.clone()));
                spans.containing(key, &mut |span| push_to(Scope::Span(span.clone())));
            }
            Ok(MapEvent::Cleared | MapEvent::Deleted) | Err(_) => feeds.values_mut().for_each(push),
        }
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        let mut inputs = locked(&self.0);
        inputs.feeds.clear();
        inputs.spans = Spans::default();
    }
}

/// Locks a mutex. Poisoning can be ignored: code that holds these locks does not panic, and leaves the data
/// valid at every step.
fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

//! Distributes the events of an open map to its streams.
//!
//! The servers send each change only once to a resource instance, even if several of the instance's streams
//! cover the key. All handles of the instance share one dispatcher, which decodes each event and passes it to
//! the matching streams.
//!
//! A stream must not yield changes from before its own watch was registered, but the instance can receive
//! such changes on behalf of older watches. Each stream therefore drops all events up to the entry number of
//! its registration.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use atomix_resource::stream::Feed;
use atomix_resource::{Handle, Index, Resource, Subscription};

use crate::map::error::WatchEnd;
use crate::map::table::op::{MapEvent, Scope};
use crate::map::table::spans::Spans;

/// An event and its entry number. An `Err` takes the event's place if it couldn't be decoded, or if the
/// servers dropped events because the watch lagged.
pub(super) type IndexedEvent = (Index, Result<MapEvent, WatchEnd>);

/// The registry of an open map's streams in one session. It is shared by the map's clones and their streams.
pub(super) struct SessionWatches {
    inputs: Arc<Mutex<Inputs>>,
    _dispatcher: Arc<dyn Any + Send + Sync>,
}

/// Owns the subscription that passes a resource instance's events to its streams. The subscription is
/// canceled when the last handle or stream that uses the dispatcher is dropped.
struct Dispatcher<R> {
    handle: Handle<R>,
    inputs: Arc<Mutex<Inputs>>,
    _events: Subscription,
}

impl SessionWatches {
    /// Attaches to the instance's dispatcher, creating it if necessary. `handle` must be bound to a single
    /// session by [`Handle::present`].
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

    /// Registers a stream for the events in `scope`, and returns a number that identifies it for `remove`.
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

/// The streams of one resource instance.
///
/// This struct's mutex can be locked while the session's lock is held. To avoid a deadlock, never call the
/// session while holding the mutex.
#[derive(Default)]
struct Inputs {
    /// The sending ends of the streams, keyed by watched scope and then by stream number.
    feeds: BTreeMap<Scope, BTreeMap<u64, Feed<IndexedEvent>>>,
    /// An index of the watched ranges in `feeds`.
    spans: Spans,
    /// The number that was assigned to the most recent stream.
    last: u64,
}

/// The part of a dispatcher that the session owns. When the session ends, it drops the sink, which closes the
/// streams.
struct Sink(Arc<Mutex<Inputs>>);

impl Sink {
    /// Passes an event to every stream that covers its key, or to all streams if it has no key. `bytes` is
    /// the event's encoded size. The streams share the event's buffers instead of copying them.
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

/// Locks a mutex, ignoring poisoning. That is safe because the code that holds these locks doesn't panic, and
/// leaves the data valid after every step.
fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

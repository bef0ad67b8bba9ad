//! Passing the events of an open map to its streams.
//!
//! The servers send each change once to an instance, even if several of its streams cover the key. The open
//! map then passes the event to those streams.
//!
//! A stream must not return changes that precede its own registration. But its instance can get such changes,
//! because of earlier registrations. So each stream drops the events up to the index of its registration.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use atomix_resource::stream::Feed;
use atomix_resource::{Index, Subscription};

use super::error::WatchEnd;
use super::op::MapEvent;
use super::opened::Opened;
use crate::table::Span;
use crate::table::op::Scope;

/// The index of an event, and the event. An error takes the place of an event that can't be read.
pub(super) type Received = (Index, Result<MapEvent, WatchEnd>);

/// Passes the events of an open map to its streams, in one session. The map's clones and streams share this. When
/// the last of them is dropped, the subscription ends.
pub(super) struct Watching {
    pub(super) inputs: Arc<StreamInputs>,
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
pub(super) struct StreamInputs(Mutex<ByScope>);

impl StreamInputs {
    pub(super) fn add(&self, scope: &Scope, input: &Arc<Mutex<StreamInput>>) {
        locked(&self.0).entry(scope.clone()).or_default().push(input.clone());
    }

    pub(super) fn remove(&self, scope: &Scope, input: &Arc<Mutex<StreamInput>>) {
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
pub(super) struct StreamInput {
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
    pub(super) fn new(feed: Feed<Received>, room: usize) -> Self {
        StreamInput { feed, early: Some(EarlyEvents { newest: VecDeque::new(), room, missing: Index::ZERO }) }
    }

    fn receive(&mut self, event: Received) {
        let Some(early) = &mut self.early else { return self.feed.push(event) };
        if early.newest.len() == early.room {
            early.missing = early.newest.pop_front().map_or(early.missing, |(index, _)| index);
        }
        early.newest.push_back(event);
    }

    /// Sets the index of the registration. The stream gets only the events after it. If one of them was
    /// dropped, the stream ends as lagged.
    pub(super) fn registered(&mut self, at: Index) {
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
pub(super) fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

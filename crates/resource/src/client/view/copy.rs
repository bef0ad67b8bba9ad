//! The values of a view, and how events and reads change them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use atomix_protocol::{Index, limits};
use atomix_session::{Subscription, marks};
use bytes::Bytes;
use imbl::OrdMap;
use tokio::sync::watch;

use super::{Content, Fact, ViewChange};
use crate::client::handle::Handle;
use crate::client::stream::Feed;
use crate::error::ResourceError;
use crate::state::resource::Resource;

/// Maximum bytes that the changes of one clearing or one read count for in a stream. So they alone never make it
/// lag.
const BATCH_BYTES: usize = limits::STREAM_BYTES / 4;

/// Changes that happened at once.
pub(super) type Batch<R> = Vec<ViewChange<<R as Content>::Key, <R as Content>::Value>>;

/// What tasks can wait for.
#[derive(Debug)]
pub(super) struct Status {
    pub(super) freshness: Freshness,
    /// Number of times that the values have changed.
    pub(super) version: u64,
}

/// State of a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Freshness {
    /// Changes may be missing.
    Old,
    /// Exact, as far as events have arrived.
    Exact,
    /// No more events come, for this reason.
    Ended(ResourceError),
}

/// Changes that events have reported since a watch was registered.
struct ReportedChanges<R: Content> {
    /// Index of the last event that removed all values.
    cleared: Option<Index>,
    /// The latest fact of each key since then, with its index. `None`: the key has no value any more.
    latest: BTreeMap<R::Key, (Index, Option<R::Value>)>,
}

pub(super) struct LocalCopy<R: Content> {
    pub(super) values: OrdMap<R::Key, R::Value>,
    /// Number of the watch whose events change the values. 0: none, because the copy is old.
    current: u64,
    /// Changes since the start of each call that reads the content, by the number of its watch. Several calls
    /// can read at the same time, and the first that has everything completes the copy. So a future that is
    /// not polled delays no other.
    reading: BTreeMap<u64, ReportedChanges<R>>,
    /// Number of the last watch or stream.
    last: u64,
    status: watch::Sender<Status>,
    /// The streams of changes, by their numbers.
    feeds: BTreeMap<u64, Feed<Batch<R>>>,
}

impl<R: Content> LocalCopy<R> {
    /// Creates an empty copy, which is old.
    pub(super) fn new() -> (Self, watch::Receiver<Status>) {
        let (status, receiver) = watch::channel(Status { freshness: Freshness::Old, version: 0 });
        let copy = LocalCopy {
            values: OrdMap::new(),
            current: 0,
            reading: BTreeMap::new(),
            last: 0,
            status,
            feeds: BTreeMap::new(),
        };
        (copy, receiver)
    }

    /// Adds a stream, and returns its number.
    pub(super) fn add_feed(&mut self, feed: Feed<Batch<R>>) -> u64 {
        self.last += 1;
        if !matches!(self.status.borrow().freshness, Freshness::Ended(_)) {
            self.feeds.insert(self.last, feed);
        }
        self.last
    }

    pub(super) fn remove_feed(&mut self, number: u64) {
        self.feeds.remove(&number);
    }

    /// Begins to collect the events of a new watch, and returns its number.
    pub(super) fn begin_read(&mut self) -> u64 {
        self.last += 1;
        self.reading.insert(self.last, ReportedChanges { cleared: None, latest: BTreeMap::new() });
        self.last
    }

    /// Drops the events up to the registration of a watch. They were meant for other watches of the instance.
    pub(super) fn registered(&mut self, number: u64, at: Index) {
        if let Some(reported) = self.reading.get_mut(&number) {
            reported.latest.retain(|_, (index, _)| *index > at);
            reported.cleared = reported.cleared.filter(|index| *index > at);
        }
    }

    /// Takes the values that were read, with the changes that events have reported since. Returns whether the
    /// copy is now exact by this watch. It is not if events were missing, or another read was faster.
    pub(super) fn finish_read(&mut self, number: u64, values: OrdMap<R::Key, R::Value>) -> bool {
        let Some(reported) = self.reading.remove(&number) else { return false };
        if self.status.borrow().freshness != Freshness::Old {
            return false;
        }
        // Events have reported everything that was written after the last clearing.
        let mut values = if reported.cleared.is_some() { OrdMap::new() } else { values };
        for (key, (_, value)) in reported.latest {
            match value {
                Some(value) => {
                    values.insert(key, value);
                }
                None => {
                    values.remove(&key);
                }
            }
        }
        self.current = number;
        self.replace(values);
        self.set_freshness(Freshness::Exact);
        true
    }

    /// Ends the view and its streams.
    pub(super) fn end(&mut self, reason: ResourceError) {
        self.current = 0;
        self.feeds.clear();
        if !matches!(self.status.borrow().freshness, Freshness::Ended(_)) {
            self.set_freshness(Freshness::Ended(reason));
        }
    }

    /// Lets a view retry whose client was denied. It may have the right again in a later session.
    pub(super) fn forget_denial(&mut self) {
        if matches!(&self.status.borrow().freshness, Freshness::Ended(reason) if reason.is_denied()) {
            self.set_freshness(Freshness::Old);
        }
    }

    fn set_freshness(&self, freshness: Freshness) {
        self.status.send_modify(|status| status.freshness = freshness);
    }

    /// Handles an event of the watch with this number.
    fn event(&mut self, number: u64, (index, event, bytes): Received<R>) {
        match event.map(R::told) {
            Ok(Fact::Is(key, value)) => match self.reading.get_mut(&number) {
                Some(reported) => {
                    reported.latest.insert(key, (index, value));
                }
                None if number == self.current => self.set(key, value, bytes),
                None => {}
            },
            Ok(Fact::Cleared) => match self.reading.get_mut(&number) {
                Some(reported) => {
                    *reported = ReportedChanges { cleared: Some(index), latest: BTreeMap::new() }
                }
                None if number == self.current => self.replace(OrdMap::new()),
                None => {}
            },
            Ok(Fact::Nothing) => {}
            Ok(Fact::End) => self.end(ResourceError::Deleted),
            Err(ResourceError::Lagged) => self.lose(number),
            Err(error) => self.end(error),
        }
    }

    /// Handles a gap in the events of this watch.
    fn lose(&mut self, number: u64) {
        self.reading.remove(&number);
        if number == self.current {
            self.current = 0;
            self.set_freshness(Freshness::Old);
        }
    }

    fn set(&mut self, key: R::Key, now: Option<R::Value>, event_bytes: usize) {
        let before = match &now {
            Some(value) => self.values.insert(key.clone(), value.clone()),
            None => self.values.remove(&key),
        };
        if before != now {
            let change = ViewChange { key, before, now };
            let bytes = event_bytes.max(bytes_of::<R>(&change));
            self.report(&[change], bytes);
        }
    }

    /// Replaces all values. Streams get the removals first.
    fn replace(&mut self, values: OrdMap<R::Key, R::Value>) {
        let before = std::mem::replace(&mut self.values, values);
        if before == self.values {
            return;
        }
        let gone = before.keys().filter(|key| !self.values.contains_key(*key));
        let written =
            self.values.iter().filter(|(key, value)| before.get(*key) != Some(*value)).map(|(key, _)| key);
        let change = |key: &R::Key| ViewChange {
            key: key.clone(),
            before: before.get(key).cloned(),
            now: self.values.get(key).cloned(),
        };
        let changes: Batch<R> =
            if self.feeds.is_empty() { Vec::new() } else { gone.chain(written).map(change).collect() };
        let bytes: usize = changes.iter().map(|change| size_of_val(change) + bytes_of::<R>(change)).sum();
        self.report(&changes, bytes.min(BATCH_BYTES));
    }

    /// Tells the streams and the waiting tasks that the values have changed.
    fn report(&mut self, changes: &[ViewChange<R::Key, R::Value>], bytes: usize) {
        self.feeds.retain(|_, feed| {
            feed.push_sized(changes.to_vec(), bytes);
            !feed.has_lagged()
        });
        self.status.send_modify(|status| status.version += 1);
    }
}

fn bytes_of<R: Content>(change: &ViewChange<R::Key, R::Value>) -> usize {
    change.before.iter().chain(&change.now).map(|value| R::bytes(&change.key, value)).sum()
}

/// An event with its index and its length.
type Received<R> = (Index, Result<<R as Resource>::Event, ResourceError>, usize);

/// Receives the events of one watch. It is dropped when its session has ended.
pub(super) struct Sink<R: Content> {
    copy: Arc<Mutex<LocalCopy<R>>>,
    number: u64,
    /// The events of a log entry that has several, until the last one has arrived.
    entry: Mutex<Option<Vec<Received<R>>>>,
}

impl<R: Content> Sink<R> {
    /// Passes the events of a handle to the watch with this number.
    pub(super) fn subscribe(handle: &Handle<R>, copy: Arc<Mutex<LocalCopy<R>>>, number: u64) -> Subscription {
        let sink = Arc::new(Sink { copy, number, entry: Mutex::default() });
        // Only the events keep the sink, so it goes if their decoding panics.
        let of_marks = Arc::downgrade(&sink);
        let receive_mark = move |_: Index, mark: &Bytes| {
            if let Some(sink) = of_marks.upgrade() {
                sink.receive_mark(mark);
            }
        };
        let instance = handle.open_instance();
        let marks = instance.session.events(marks::address(instance.id), Box::new(receive_mark));
        let events = handle.sized_events(move |index, event, bytes| sink.receive((index, event, bytes)));
        Subscription::new(move || drop((events, marks)))
    }

    fn receive(&self, received: Received<R>) {
        match &mut *self.entry.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(events) => events.push(received),
            None => locked(&self.copy).event(self.number, received),
        }
    }

    /// Applies the events of an entry under one lock, so that no reader sees a part of a transaction (M7).
    fn receive_mark(&self, mark: &Bytes) {
        let mut entry = self.entry.lock().unwrap_or_else(PoisonError::into_inner);
        if mark == marks::BEGIN {
            *entry = Some(Vec::new());
            return;
        }
        let mut events = entry.take().unwrap_or_default();
        if events.iter().any(|(_, event, _)| event.is_err()) {
            // The entry is incomplete.
            events.retain(|(_, event, _)| event.is_err());
        }
        let mut copy = locked(&self.copy);
        for received in events {
            copy.event(self.number, received);
        }
    }
}

impl<R: Content> Drop for Sink<R> {
    fn drop(&mut self) {
        locked(&self.copy).lose(self.number);
    }
}

/// Locks a copy. The session may wait for this lock while it holds its own. So never use the session while
/// holding this lock.
pub(super) fn locked<R: Content>(copy: &Mutex<LocalCopy<R>>) -> MutexGuard<'_, LocalCopy<R>> {
    // A stream that is dropped meanwhile leaves nothing half changed.
    copy.lock().unwrap_or_else(PoisonError::into_inner)
}

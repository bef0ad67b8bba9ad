//! A view's local copy of the values, and the logic that updates it from reads and events.
//!
//! To load the copy, the client registers a watch and then reads the contents page by page. Events that
//! arrive during the read are collected, and applied on top of the pages at the end. From then on, the
//! watch's events update the copy directly.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use atomix_protocol::{Index, limits};
use atomix_session::{Subscription, marks};
use bytes::Bytes;
use imbl::OrdMap;
use tokio::sync::watch;

use super::{Content, Fact, ViewChange};
use crate::client::handle::Handle;
use crate::client::stream::{Feed, StreamEnd};
use crate::error::ResourceError;
use crate::state::resource::Resource;

/// When a view is cleared or reloaded, the resulting batch counts as at most this many bytes toward a change
/// stream's size limit. One such batch is therefore never enough to make the stream lag.
const BATCH_BYTES: usize = limits::STREAM_BYTES / 4;

/// Changes that were applied to the copy together.
pub(super) type Batch<R> = Vec<ViewChange<<R as Content>::Key, <R as Content>::Value>>;

/// The state of a copy that tasks can wait on.
#[derive(Debug)]
pub(super) struct Status {
    pub(super) freshness: Freshness,
    /// The number of times that the values have changed.
    pub(super) version: u64,
}

/// Whether a copy is in sync with the resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Freshness {
    /// The copy is stale: it may be missing changes, and has to be reloaded.
    Old,
    /// The copy is in sync, up to the last event that arrived.
    Exact,
    /// The copy is no longer being updated, for this reason.
    Ended(ResourceError),
}

/// The changes that a watch reported while the contents were still being read.
struct ReportedChanges<R: Content> {
    /// The entry number of the last event that removed all values.
    cleared: Option<Index>,
    /// Each key's latest change since `cleared`, with its entry number. A value of `None` means that the key
    /// was removed.
    latest: BTreeMap<R::Key, (Index, Option<R::Value>)>,
}

pub(super) struct LocalCopy<R: Content> {
    pub(super) values: OrdMap<R::Key, R::Value>,
    /// Identifies the watch whose events update `values`. Zero if the copy isn't in sync.
    current: u64,
    /// The changes collected for each read in progress, by watch number.
    ///
    /// Several reads can run concurrently, and the first one to finish updates the copy. A read whose future
    /// is no longer being polled therefore doesn't delay the others.
    reading: BTreeMap<u64, ReportedChanges<R>>,
    /// The number most recently assigned to a watch or a stream.
    last: u64,
    status: watch::Sender<Status>,
    /// The sending halves of the change streams, by stream number.
    feeds: BTreeMap<u64, Feed<Batch<R>>>,
}

impl<R: Content> LocalCopy<R> {
    /// Creates an empty copy that is marked as stale.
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

    /// Adds a change stream and returns its number. If the view has ended, the stream ends immediately.
    pub(super) fn add_feed(&mut self, feed: Feed<Batch<R>>) -> u64 {
        self.last += 1;
        if !matches!(self.status.borrow().freshness, Freshness::Ended(_)) {
            self.feeds.insert(self.last, feed);
        }
        self.last
    }

    pub(super) fn end_feeds(&mut self, end: StreamEnd) {
        std::mem::take(&mut self.feeds).into_values().for_each(|mut feed| feed.end_with(end));
    }

    pub(super) fn remove_feed(&mut self, number: u64) {
        self.feeds.remove(&number);
    }

    /// Starts collecting events for a new watch, and returns the watch's number.
    pub(super) fn begin_read(&mut self) -> u64 {
        self.last += 1;
        self.reading.insert(self.last, ReportedChanges { cleared: None, latest: BTreeMap::new() });
        self.last
    }

    /// Records that a watch was registered at the entry number `at`. Any events that it collected up to that
    /// index are discarded, because they were meant for other watches on the same instance.
    pub(super) fn registered(&mut self, number: u64, at: Index) {
        if let Some(reported) = self.reading.get_mut(&number) {
            reported.latest.retain(|_, (index, _)| *index > at);
            reported.cleared = reported.cleared.filter(|index| *index > at);
        }
    }

    /// Replaces the copy with the `values` that were read, plus the changes that the watch reported in the
    /// meantime.
    ///
    /// Returns `false` without changing the values if the watch lost events, another read finished first, or
    /// the view has ended.
    pub(super) fn finish_read(&mut self, number: u64, values: OrdMap<R::Key, R::Value>) -> bool {
        let Some(reported) = self.reading.remove(&number) else { return false };
        if self.status.borrow().freshness != Freshness::Old {
            return false;
        }
        // If the resource was cleared during the read, discard the pages. The events contain everything that
        // was written after that.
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

    /// Restarts a view that ended because access was denied, since the client may have permission again in a
    /// new session.
    pub(super) fn forget_denial(&mut self) {
        if matches!(&self.status.borrow().freshness, Freshness::Ended(reason) if reason.is_denied()) {
            self.set_freshness(Freshness::Old);
        }
    }

    fn set_freshness(&self, freshness: Freshness) {
        self.status.send_modify(|status| status.freshness = freshness);
    }

    /// Handles an event from the watch with this number.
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

    /// Handles a watch that lost events or was dropped. If it was the current watch, the copy becomes stale.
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

    /// Replaces all values, and reports the differences to the change streams, starting with the removals.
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

    /// Sends `changes` to the change streams, and wakes the tasks that are waiting for a new version.
    fn report(&mut self, changes: &[ViewChange<R::Key, R::Value>], bytes: usize) {
        self.feeds.retain(|_, feed| {
            feed.push_sized(changes.to_vec(), bytes);
            !feed.has_lagged()
        });
        self.wake_waiters();
    }

    /// Wakes the tasks that are waiting for a new version.
    pub(super) fn wake_waiters(&self) {
        self.status.send_modify(|status| status.version += 1);
    }
}

fn bytes_of<R: Content>(change: &ViewChange<R::Key, R::Value>) -> usize {
    change.before.iter().chain(&change.now).map(|value| R::bytes(&change.key, value)).sum()
}

/// An event with its entry number and its encoded size in bytes.
type Received<R> = (Index, Result<<R as Resource>::Event, ResourceError>, usize);

/// Receives the events of one watch. The sink is dropped when its session ends, which makes the copy stale if
/// this was the current watch.
pub(super) struct Sink<R: Content> {
    copy: Arc<Mutex<LocalCopy<R>>>,
    number: u64,
    /// If a log entry has several events, they are buffered here until the last one arrives.
    entry: Mutex<Option<Vec<Received<R>>>>,
}

impl<R: Content> Sink<R> {
    /// Forwards the events of `handle` to `copy`, on behalf of the watch with this number.
    pub(super) fn subscribe(handle: &Handle<R>, copy: Arc<Mutex<LocalCopy<R>>>, number: u64) -> Subscription {
        let sink = Arc::new(Sink { copy, number, entry: Mutex::default() });
        // Use a weak reference here, so that the event callback is the sink's only owner. If decoding an
        // event panics and that callback is dropped, the sink is then dropped too.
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

    /// Handles a marker that signals the start or the end of one log entry's events.
    ///
    /// The events are applied under a single lock, so that no reader sees only part of a transaction (M7).
    fn receive_mark(&self, mark: &Bytes) {
        let mut entry = self.entry.lock().unwrap_or_else(PoisonError::into_inner);
        if mark == marks::BEGIN {
            *entry = Some(Vec::new());
            return;
        }
        let mut events = entry.take().unwrap_or_default();
        if events.iter().any(|(_, event, _)| event.is_err()) {
            // Some of the entry's events are missing, so apply only the errors and none of the changes.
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

/// Locks a copy.
///
/// Never call into the session while holding this lock. The session may be waiting for it while holding its
/// own lock, which would deadlock.
pub(super) fn locked<R: Content>(copy: &Mutex<LocalCopy<R>>) -> MutexGuard<'_, LocalCopy<R>> {
    // Poisoning is ignored, so the destructors of `Sink` and `ViewChanges` can take this lock even after a
    // panic.
    copy.lock().unwrap_or_else(PoisonError::into_inner)
}

//! The *hub* follows changes to the local copy of the store, and wakes only the subscribers whose keys
//! changed.
//!
//! A *subscriber* is one call with its watches. The hub doesn't deliver events. It only records in the
//! subscriber's *inbox* which watches have to search the history.

use std::collections::{BTreeMap, HashMap};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tonic::Code;

use crate::gateway::local::{Local, View};
use crate::gateway::{Result, Shared, refusals};
use crate::store::txn::Span;

/// The maximum number of watches on one gateway.
const MAX_WATCHES: usize = 200_000;
/// The maximum number of changes that the hub examines in one update. At this limit, it wakes every watch
/// instead.
const MAX_CHANGES: usize = 50_000;

/// The watches on one key range. Maps `(subscriber number, watch ID)` to the watch's start revision.
type Watchers = BTreeMap<(u64, i64), i64>;

#[derive(Default)]
pub(in crate::gateway) struct Hub {
    table: Mutex<Table>,
    /// Notified when a watch is added while there are no others.
    needed: Notify,
    subscribers: AtomicU64,
}

#[derive(Default)]
struct Table {
    /// The newest view of the store that the hub has processed, or `None` if there are no watches. The
    /// subscribers' inboxes reflect all changes up to this view.
    view: Option<View>,
    by_key: HashMap<Bytes, Watchers>,
    by_range: BTreeMap<Span, Watchers>,
    inboxes: HashMap<u64, Inbox>,
    watches: usize,
}

struct Inbox {
    /// Maps the ID of each watch that may have new events to the revision where the search for those events
    /// starts.
    behind: BTreeMap<i64, i64>,
    /// Whether the store was deleted. The watches can't continue, because a recreated store has unrelated
    /// revisions.
    is_store_deleted: bool,
    wake: Arc<Notify>,
}

impl Hub {
    pub(in crate::gateway) fn watches(&self) -> usize {
        self.table.lock().watches
    }

    /// Advances the hub whenever the local copy changes and there are watches. Runs until the server stops.
    pub(in crate::gateway) async fn follow(&self, local: &Local) {
        loop {
            let known = self.table.lock().view.as_ref().map(View::index);
            let Some(known) = known else {
                self.needed.notified().await;
                continue;
            };
            let view = tokio::select! {
                view = local.reach(known.next()) => view,
                // All watches were removed and a new one was added. The hub's view may now be older than
                // `known`, so start over.
                () = self.needed.notified() => continue,
            };
            let Ok(view) = view else { return };
            self.advance(view);
        }
    }

    /// Advances the hub to `view` and wakes the affected watches (K2). Does nothing if the hub's view is
    /// already at least as new.
    pub(in crate::gateway) fn advance(&self, view: View) {
        let mut table = self.table.lock();
        if table.watches > 0 {
            table.advance(view);
        }
    }
}

impl Table {
    fn advance(&mut self, new: View) {
        if self.view.as_ref().is_some_and(|old| old.index() >= new.index()) {
            return;
        }
        let Some(old) = self.view.replace(new.clone()) else { return };
        if old.resource().is_some() && old.resource() != new.resource() {
            for inbox in self.inboxes.values_mut() {
                inbox.is_store_deleted = true;
                inbox.wake.notify_one();
            }
        }
        if new.revision <= old.revision {
            return;
        }
        let first = old.revision + 1;
        let Table { by_key, by_range, inboxes, .. } = self;
        let mut wake = |watchers: &Watchers| {
            for ((subscriber, id), start) in watchers.iter().filter(|(_, start)| **start <= new.revision) {
                let Some(inbox) = inboxes.get_mut(subscriber) else { continue };
                inbox.behind.entry(*id).or_insert(first.max(*start));
                inbox.wake.notify_one();
            }
        };
        let changes = new.keys.changes(&Span::From(Bytes::new()), first).take(MAX_CHANGES);
        let mut keys = Vec::from_iter(changes.map(|change| &change.entry.key));
        if keys.len() == MAX_CHANGES || first < new.kept_from {
            return by_key.values().chain(by_range.values()).for_each(wake);
        }
        keys.sort_unstable();
        keys.dedup();
        keys.iter().filter_map(|key| by_key.get(*key)).for_each(&mut wake);
        for (span, watchers) in by_range {
            if keys.get(keys.partition_point(|key| *key < span.start())).is_some_and(|key| span.contains(key))
            {
                wake(watchers);
            }
        }
    }

    fn watchers(&mut self, span: &Span) -> &mut Watchers {
        match span {
            Span::Key(key) => self.by_key.entry(key.clone()).or_default(),
            range => self.by_range.entry(range.clone()).or_default(),
        }
    }

    fn remove(&mut self, subscriber: u64, id: i64, span: &Span) {
        let watchers = self.watchers(span);
        watchers.remove(&(subscriber, id));
        if watchers.is_empty() {
            match span {
                Span::Key(key) => self.by_key.remove(key),
                range => self.by_range.remove(range),
            };
        }
        if let Some(inbox) = self.inboxes.get_mut(&subscriber) {
            inbox.behind.remove(&id);
        }
        self.watches -= 1;
        if self.watches == 0 {
            self.view = None;
        }
    }
}

/// The watches of one call. Dropping the subscriber removes them from the hub.
pub(in crate::gateway) struct Subscriber {
    shared: Arc<Shared>,
    number: u64,
    spans: BTreeMap<i64, Span>,
    wake: Arc<Notify>,
}

impl Subscriber {
    pub(in crate::gateway) fn new(shared: Arc<Shared>) -> Self {
        let number = shared.hub.subscribers.fetch_add(1, Ordering::Relaxed);
        Subscriber { shared, number, spans: BTreeMap::new(), wake: Arc::default() }
    }

    /// Adds a watch for the changes to `span` from revision `start` onward. `id` must not be in use by this
    /// subscriber.
    pub(in crate::gateway) fn add(&mut self, id: i64, span: Span, start: i64, view: View) -> Result<()> {
        let mut table = self.shared.hub.table.lock();
        if table.watches >= MAX_WATCHES {
            let text = format!(
                "this server has reached its limit of {MAX_WATCHES} watches: watch prefixes \
                 instead of single keys, or use another server"
            );
            return Err(refusals::own(Code::ResourceExhausted, text));
        }
        let resource = view.resource();
        table.advance(view);
        let is_behind = table.view.as_ref().is_some_and(|view| start <= view.revision);
        let is_store_deleted =
            resource.is_some() && table.view.as_ref().is_some_and(|view| view.resource() != resource);
        table.watchers(&span).insert((self.number, id), start);
        table.watches += 1;
        let new = || Inbox { behind: BTreeMap::new(), is_store_deleted: false, wake: self.wake.clone() };
        let inbox = table.inboxes.entry(self.number).or_insert_with(new);
        inbox.is_store_deleted |= is_store_deleted;
        inbox.behind.extend(is_behind.then_some((id, start)));
        self.spans.insert(id, span);
        if table.watches == 1 {
            self.shared.hub.needed.notify_one();
        }
        Ok(())
    }

    pub(in crate::gateway) fn remove(&mut self, id: i64) {
        if let Some(span) = self.spans.remove(&id) {
            self.shared.hub.table.lock().remove(self.number, id, &span);
        }
    }

    /// Empties the inbox and returns its contents with the hub's view, or returns `None` if this subscriber
    /// has no watches.
    ///
    /// The map contains each watch that may have new events in the view, with the revision from which it has
    /// to search. The other watches have had no events since the previous call.
    pub(in crate::gateway) fn take(&self) -> Result<Option<(View, BTreeMap<i64, i64>)>> {
        let mut table = self.shared.hub.table.lock();
        let Table { view: Some(view), inboxes, .. } = &mut *table else { return Ok(None) };
        let Some(inbox) = inboxes.get_mut(&self.number).filter(|_| !self.spans.is_empty()) else {
            return Ok(None);
        };
        if inbox.is_store_deleted {
            return Err(refusals::own(
                Code::Aborted,
                "the watch was canceled because an operator deleted the etcd key space: read all keys \
                 again",
            ));
        }
        Ok(Some((view.clone(), mem::take(&mut inbox.behind))))
    }

    /// Waits until [`Subscriber::take`] may have something new to return.
    pub(in crate::gateway) async fn woken(&self) {
        self.wake.notified().await;
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        let mut table = self.shared.hub.table.lock();
        self.spans.iter().for_each(|(id, span)| table.remove(self.number, *id, span));
        table.inboxes.remove(&self.number);
    }
}

//! Serves one watch stream, which can carry many watches. The stream searches the history for events only
//! when its connection can accept more data.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};

use super::Subscriber;
use crate::gateway::call::CallContext;
use crate::gateway::local::View;
use crate::gateway::requests::Requests;
use crate::gateway::{Result, kv, reply_budget};
use crate::store::Change;
use crate::store::txn::Span;
use crate::wire::messages::{DELETE, Event, PUT, WatchCreateRequest, WatchRequest, WatchResponse};

/// The watch ID in a response that doesn't belong to any one watch.
const NO_WATCH: i64 = -1;
/// A search stops at the end of the current revision once the events that it found use this much memory.
const SEARCH_BYTES: usize = 256 << 10;
/// A search also stops at the end of the current revision once it has examined this many changes.
const SEARCH_CHANGES: usize = 4_096;
/// The maximum memory for the events in one response, if the watch allows fragments. A single event can
/// exceed it.
const FRAGMENT_BYTES: usize = 1 << 20;
/// The interval between progress notifications for watches that asked for them and had no events in the
/// meantime.
const PROGRESS: Duration = Duration::from_secs(5);
/// How often to retry a progress request that can't be answered yet because a watch starts at a future
/// revision.
const RETRY: Duration = Duration::from_millis(50);

pub(in crate::gateway) fn serve(
    call: CallContext,
    requests: Requests<WatchRequest>,
) -> impl futures_util::Stream<Item = Result<WatchResponse>> {
    let stream = Stream {
        subscriber: Subscriber::new(call.shared.clone()),
        call,
        requests: Some(requests),
        watches: BTreeMap::new(),
        behind: BTreeMap::new(),
        next_search_id: 0,
        ready: VecDeque::new(),
        next_id: 0,
        owes_progress: false,
        next_report: None,
    };
    stream::try_unfold(stream, async |mut stream| Ok(stream.next().await?.map(|response| (response, stream))))
}

struct Watch {
    span: Span,
    /// The start revision that the client requested, or zero if the watch started at the current revision.
    start: i64,
    skips_puts: bool,
    skips_deletions: bool,
    has_previous: bool,
    allows_fragments: bool,
    reports_progress: bool,
    /// Whether the watch has had no events during the current `PROGRESS` interval.
    is_quiet: bool,
}

impl Watch {
    fn wants(&self, change: &Change) -> bool {
        let is_skipped = if change.entry.is_deletion() { self.skips_deletions } else { self.skips_puts };
        !is_skipped && self.span.contains(&change.entry.key)
    }
}

/// A response that is ready to send. Until it is sent, its events are kept as `Change` values, which share
/// their memory with the store.
struct Ready {
    response: WatchResponse,
    changes: Vec<Change>,
}

struct Stream {
    call: CallContext,
    /// The client's requests, or `None` once the client has closed its side of the stream. Existing watches
    /// continue after that.
    requests: Option<Requests<WatchRequest>>,
    subscriber: Subscriber,
    watches: BTreeMap<i64, Watch>,
    /// Maps the ID of each watch that may have unsent events to the revision where the search for those
    /// events starts.
    behind: BTreeMap<i64, i64>,
    /// The watch ID at which the next search starts. Searching in round-robin order keeps a busy watch from
    /// starving the others.
    next_search_id: i64,
    ready: VecDeque<Ready>,
    next_id: i64,
    /// Whether the client sent a progress request that hasn't been answered yet.
    owes_progress: bool,
    /// The time when the next periodic progress notifications are due.
    next_report: Option<Instant>,
}

impl Stream {
    async fn next(&mut self) -> Result<Option<WatchResponse>> {
        loop {
            if let Some(Ready { response, changes }) = self.ready.pop_front() {
                self.call.reply_writer.reserve(changes.iter().map(size_of).sum()).await?;
                return Ok(Some(WatchResponse { events: changes.iter().map(event).collect(), ..response }));
            }
            if let Some(request) = self.requests.as_mut().and_then(|requests| requests.next().now_or_never())
            {
                self.on_request(request).await?;
            }
            self.search()?;
            if !self.ready.is_empty() {
                continue;
            }
            if !self.behind.is_empty() {
                yield_now().await;
                continue;
            }
            if self.requests.is_none() && self.watches.is_empty() {
                return Ok(None);
            }
            let due = if self.owes_progress { Some(Instant::now() + RETRY) } else { self.next_report };
            let request = tokio::select! {
                Some(request) = OptionFuture::from(self.requests.as_mut().map(|requests| requests.next())) => request,
                () = self.subscriber.woken() => continue,
                Some(()) = OptionFuture::from(due.map(sleep_until)) => continue,
            };
            self.on_request(request).await?;
        }
    }

    async fn on_request(&mut self, request: Option<Result<WatchRequest>>) -> Result<()> {
        match request.transpose()? {
            None => self.requests = None,
            Some(WatchRequest { create_request: Some(request), .. }) => {
                let view = self.call.caller.current_view().await?;
                view.check_open()?;
                self.create(request, view);
            }
            Some(WatchRequest { cancel_request: Some(request), .. })
                if self.watches.contains_key(&request.watch_id) =>
            {
                self.remove(request.watch_id);
                let revision = self.call.shared.local.reach(atomix::Index::ZERO).await?.revision;
                self.push(WatchResponse { canceled: true, ..self.response(request.watch_id, revision) });
            }
            Some(WatchRequest { progress_request: Some(_), .. }) => {
                // Advance the hub first, so that the reported revision includes every write that this gateway
                // acknowledged.
                self.call.shared.hub.advance(self.call.shared.local.current_view().await?);
                self.owes_progress = true;
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn response(&self, watch_id: i64, revision: i64) -> WatchResponse {
        WatchResponse { header: self.call.header(revision), watch_id, ..WatchResponse::default() }
    }

    fn push(&mut self, response: WatchResponse) {
        self.ready.push_back(Ready { response, changes: Vec::new() });
    }

    fn create(&mut self, request: WatchCreateRequest, view: View) {
        let created = WatchResponse { created: true, ..self.response(NO_WATCH, view.revision) };
        let refused =
            |reason: &str| WatchResponse { canceled: true, cancel_reason: reason.into(), ..created.clone() };
        // Copy the keys, because a slice would keep the stream's whole request buffer alive.
        let key = Bytes::copy_from_slice(if request.key.is_empty() { &[0] } else { &request.key });
        let span = kv::span(key, Bytes::copy_from_slice(&request.range_end));
        let mut id = request.watch_id;
        if request.start_revision < 0 {
            return self.push(refused("etcdserver: mvcc: required revision has been compacted"));
        } else if span.is_empty() {
            return self.push(refused("mvcc: watcher range is empty"));
        } else if id == 0 {
            id = (self.next_id..).find(|id| !self.watches.contains_key(id)).unwrap_or_default();
            self.next_id = id + 1;
        } else if id == NO_WATCH || self.watches.contains_key(&id) {
            return self.push(refused("mvcc: duplicate watch ID provided on the WatchStream"));
        }
        let start = if request.start_revision == 0 { view.revision + 1 } else { request.start_revision };
        if start < view.compacted {
            self.push(WatchResponse { watch_id: id, ..created });
            return self.cancel_as_compacted(id, &view);
        }
        if let Err(limit) = self.subscriber.add(id, span.clone(), start, view) {
            return self.push(refused(limit.message()));
        }
        let watch = Watch {
            span,
            start: request.start_revision,
            skips_puts: request.filters.contains(&PUT),
            skips_deletions: request.filters.contains(&DELETE),
            has_previous: request.prev_kv,
            allows_fragments: request.fragment,
            reports_progress: request.progress_notify,
            is_quiet: true,
        };
        if watch.reports_progress {
            self.next_report.get_or_insert_with(|| Instant::now() + PROGRESS);
        }
        self.watches.insert(id, watch);
        self.push(WatchResponse { watch_id: id, ..created });
    }

    fn remove(&mut self, id: i64) {
        self.subscriber.remove(id);
        self.watches.remove(&id);
        self.behind.remove(&id);
    }

    /// Cancels a watch because the history that it needs was compacted.
    ///
    /// The response's header has no revision, because a client could mistake one for progress and skip the
    /// events that it missed.
    fn cancel_as_compacted(&mut self, id: i64, view: &View) {
        self.remove(id);
        // Clients watch again from this revision, so the history must still include it.
        let compact_revision = view.compacted.max(view.kept_from);
        self.push(WatchResponse { canceled: true, compact_revision, ..self.response(id, 0) });
    }

    /// Searches the history for a limited number of events. If every watch is then caught up, also queues any
    /// progress notifications that are due.
    fn search(&mut self) -> Result<()> {
        let Some((view, woken)) = self.subscriber.take()? else {
            self.owes_progress = false;
            self.next_report = None;
            return Ok(());
        };
        for (id, from) in woken {
            self.behind.entry(id).or_insert(from);
        }
        let mut spent = SearchCost::default();
        while !spent.is_exhausted() {
            let next = self.behind.range(self.next_search_id..).chain(&self.behind).next();
            let Some((&id, &from)) = next else { break };
            self.next_search_id = id.wrapping_add(1);
            self.behind.remove(&id);
            self.search_for(id, from, &view, &mut spent);
        }
        if self.behind.is_empty() {
            self.report_progress(view.revision);
        }
        Ok(())
    }

    // Implements K2 of protocol/gateways.md.
    fn search_for(&mut self, id: i64, from: i64, view: &View, spent: &mut SearchCost) {
        if from < view.kept_from {
            return self.cancel_as_compacted(id, view);
        }
        let Some(watch) = self.watches.get_mut(&id) else { return };
        let mut through = view.revision;
        let mut last = from;
        let mut found = Vec::new();
        for change in view.keys.changes(&watch.span, from) {
            if change.entry.modified > last && spent.is_exhausted() {
                through = change.entry.modified - 1;
                self.behind.insert(id, change.entry.modified);
                break;
            }
            last = change.entry.modified;
            spent.changes += 1;
            if watch.wants(change) {
                let previous = change.previous.clone().filter(|_| watch.has_previous);
                let change = Change { entry: change.entry.clone(), previous };
                spent.bytes += size_of(&change);
                found.push(change);
            }
        }
        watch.is_quiet &= found.is_empty();
        let max = if watch.allows_fragments { FRAGMENT_BYTES } else { usize::MAX };
        while !found.is_empty() {
            let sums = found.iter().scan(0, |sum, change| {
                *sum += size_of(change);
                Some(*sum)
            });
            let rest = found.split_off(sums.take_while(|sum| *sum <= max).count().max(1));
            // Some clients resume after the revision in the header, so report only the revision that this
            // search reached.
            let response = WatchResponse { fragment: !rest.is_empty(), ..self.response(id, through) };
            self.ready.push_back(Ready { response, changes: std::mem::replace(&mut found, rest) });
        }
    }

    /// Queues the progress notifications that are due.
    ///
    /// A notification guarantees that all events up to its revision were sent, so no watch may be behind. It
    /// is never sent with a revision lower than a watch's start (K3).
    fn report_progress(&mut self, revision: i64) {
        if self.owes_progress && self.watches.values().all(|watch| watch.start <= revision) {
            self.owes_progress = false;
            self.push(self.response(NO_WATCH, revision));
        }
        if self.next_report.is_none_or(|due| due > Instant::now()) {
            return;
        }
        self.next_report = Some(Instant::now() + PROGRESS);
        let is_due = |watch: &mut Watch| {
            std::mem::replace(&mut watch.is_quiet, true) && watch.reports_progress && watch.start <= revision
        };
        let due =
            Vec::from_iter(self.watches.iter_mut().filter_map(|(id, watch)| is_due(watch).then_some(*id)));
        due.into_iter().for_each(|id| self.push(self.response(id, revision)));
    }
}

/// The work that one search has done so far.
#[derive(Default)]
struct SearchCost {
    bytes: usize,
    changes: usize,
}

impl SearchCost {
    fn is_exhausted(&self) -> bool {
        self.bytes >= SEARCH_BYTES || self.changes >= SEARCH_CHANGES
    }
}

fn size_of(change: &Change) -> usize {
    reply_budget::size_of(
        2,
        change.entry.bytes() + change.previous.as_ref().map_or(0, |previous| previous.bytes()),
    )
}

fn event(change: &Change) -> Event {
    Event {
        kind: if change.entry.is_deletion() { DELETE } else { PUT },
        kv: Some(kv::key_value(&change.entry)),
        prev_kv: change.previous.as_deref().map(kv::key_value),
    }
}

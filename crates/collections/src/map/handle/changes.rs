//! The stream of changes that a watch returns.

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::vec;

use atomix_resource::stream::{EventStream, Interruption, StreamEnd};
use atomix_resource::{Call, Index, ResourceError, Resubscribing};
use bytes::Bytes;
use futures_core::Stream;
use futures_util::stream;
use serde::de::DeserializeOwned;

use super::backend::MapBackend;
use super::change::{MapChange, read, typed};
use super::dispatch::IndexedEvent;
use super::encoding::Encoding;
use super::example;
use super::sync::SyncStream;
use super::watch::{Registration, ServerWatch, Subscriber};
use crate::map::error::WatchEnd;
use crate::map::table::op::{Entry, MapEvent, Page, Scope};

/// A stream of the changes to a map, or to some of its keys, in log order.
///
/// This stream is returned by [`DistributedMap::watch`](crate::DistributedMap::watch),
/// [`watch_key`](crate::DistributedMap::watch_key) and [`watch_range`](crate::DistributedMap::watch_range).
/// To stop watching, drop it.
///
/// The stream closes when the session ends. Use [`MapStream::resubscribing`] if it should continue after the
/// client recovers.
///
/// This type also implements [`Stream`], in which case the last item is the error that closed the stream.
#[must_use = "dropping the stream cancels the watch"]
pub struct MapStream<K, V> {
    encoding: Encoding,
    subscriber: Subscriber,
    /// Whether the application called `current_first`. If so, the stream also yields the existing entries
    /// after it resubscribes.
    is_current_first: bool,
    /// Keeps the watch registered. `None` once the stream has closed.
    registration: Option<Registration>,
    events: EventStream<IndexedEvent>,
    /// An event that was taken from `events` but is newer than the current page. The stream holds it back
    /// until it has yielded that page's entries.
    peeked: Option<(Index, MapEvent)>,
    /// The watched key, if the stream watches a single key.
    key: Option<Bytes>,
    /// For a single-key watch, the key's entry as of the last change that the stream yielded.
    holds: Option<Entry>,
    phase: Phase,
    /// The reason why the stream closed, and whether the [`Stream`] implementation has already yielded it.
    end: Option<(WatchEnd, bool)>,
    types: PhantomData<fn() -> (K, V)>,
}

/// What the stream is currently doing. Only `current_first` uses the phases other than `Changes`.
enum Phase {
    /// Yielding changes as they arrive.
    Changes,
    /// Waiting for a page of existing entries. `shown` is the last key of the previous page, if there was
    /// one.
    Reading { page: Call<Page>, shown: Option<Bytes> },
    /// Yielding the entries of a page.
    Showing(CurrentPage),
    /// The last page is exhausted, and the marker for that comes next.
    Complete,
}

/// A page of existing entries for a stream that uses `current_first`.
///
/// The map can change while the stream reads its pages. To decide what to do with a change, we compare its
/// entry number with the index at which the page was read:
///
/// - If the change is no newer than the page and an earlier page covered its key, the stream yields the
///   change before this page.
/// - If the change is no newer than the page and no earlier page covered its key, the stream drops the
///   change, because this page or a later one reflects it.
/// - If the change is newer than the page, it waits until the stream has yielded this page.
///
/// As a result, the items yielded so far always describe a state that those keys really had.
struct CurrentPage {
    /// The entry number at which the page was read. Every event up to this index arrived before the page did.
    at: Index,
    /// The last key of the previous page, or `None` if this is the first page.
    shown: Option<Bytes>,
    entries: vec::IntoIter<(Bytes, Entry)>,
    /// The last key of this page, or `None` if this is the last page.
    more_behind: Option<Bytes>,
}

impl CurrentPage {
    /// Returns whether the event affects a key that an earlier page covered.
    fn concerns(&self, event: &MapEvent) -> bool {
        self.shown.as_ref().is_some_and(|shown| match event {
            MapEvent::Added { key, .. } | MapEvent::Updated { key, .. } | MapEvent::Removed { key, .. } => {
                key <= shown
            }
            MapEvent::Cleared | MapEvent::Deleted => true,
        })
    }
}

impl<K, V> MapStream<K, V> {
    pub(super) fn new(
        subscriber: Subscriber,
        ServerWatch { registration, events, holds }: ServerWatch,
    ) -> Self {
        let key = if let Scope::Key(key) = &subscriber.scope { Some(key.clone()) } else { None };
        MapStream {
            encoding: subscriber.backend.encoding(),
            subscriber,
            is_current_first: false,
            registration: Some(registration),
            events,
            peeked: None,
            key,
            holds,
            phase: Phase::Changes,
            end: None,
            types: PhantomData,
        }
    }
}

impl<K: DeserializeOwned, V: DeserializeOwned> MapStream<K, V> {
    /// Makes the stream yield the existing entries for the watched keys before it yields changes to them.
    /// Each existing entry arrives as a [`MapChange::Current`].
    ///
    /// The entries are fetched in pages as you poll the stream. Between two pages, the stream may yield
    /// changes to keys that it has already reported. If you need to know when the existing entries are
    /// complete, use [`syncing`](MapStream::syncing) instead.
    ///
    #[doc = example!(r#"
# use atomix_collections::MapChange;
map.put("a", &1).await?;
let mut changes = map.watch().await?.current_first();
assert!(matches!(changes.next().await?, MapChange::Current { key, .. } if key == "a"));
"#)]
    pub fn current_first(mut self) -> Self {
        self.is_current_first = true;
        self.phase = match (&self.key, &self.registration) {
            (Some(key), _) => {
                let entries: Vec<_> = self.holds.iter().map(|entry| (key.clone(), entry.clone())).collect();
                let entries = entries.into_iter();
                // `holds` includes only the changes that the stream has already yielded. Buffered changes up
                // to the page's index would be dropped, so use index zero to keep them all.
                Phase::Showing(CurrentPage { at: Index::ZERO, shown: None, entries, more_behind: None })
            }
            (None, Some(registration)) => match registration.page(None) {
                Ok(page) => Phase::Reading { page, shown: None },
                // This only fails for a range on a legacy map, and such a watch can't be registered.
                Err(_) => Phase::Changes,
            },
            (None, None) => Phase::Changes,
        };
        self
    }

    /// Converts this stream into one that keeps your own copy of the watched keys in sync. It yields the
    /// existing entries, says when they are complete, and starts over after it lags or the client recovers its
    /// session. See [`SyncItem`](super::sync::SyncItem) for what to do with each item.
    ///
    #[doc = example!(r#"
# use atomix_collections::{MapChange, SyncItem};
map.put("a", &1).await?;
let mut items = map.watch().await?.syncing();
assert_eq!(items.next().await?, SyncItem::Restart);
assert!(matches!(items.next().await?, SyncItem::Change(MapChange::Current { key, .. }) if key == "a"));
assert_eq!(items.next().await?, SyncItem::Synced);
"#)]
    pub fn syncing(self) -> SyncStream<MapChange<K, V>>
    where
        K: 'static,
        V: 'static,
    {
        SyncStream::new(self.current_first().resubscribing_with_markers())
    }

    /// Converts this stream into one that automatically starts a new watch after it lags or the client
    /// recovers its session.
    ///
    /// Each time that happens, the stream yields a [`StreamItem::Gap`](atomix_resource::StreamItem::Gap) to
    /// tell you that changes may be missing.
    ///
    /// If you called [`current_first`](MapStream::current_first), each gap is followed by the entries that
    /// exist at that point. Keys that were removed in the meantime aren't reported, so you should use
    /// [`syncing`](MapStream::syncing) to keep a copy of the entries.
    ///
    #[doc = example!(r#"
# use atomix_collections::MapChange;
# use atomix_resource::StreamItem;
let mut changes = map.with_queue(1).watch().await?.resubscribing();
map.put("a", &1).await?;
map.put("b", &2).await?; // The buffer is full, so the stream misses this change.
assert!(matches!(changes.next().await?, StreamItem::Value(MapChange::Added { key, .. }) if key == "a"));
assert_eq!(changes.next().await?, StreamItem::Gap);
map.put("c", &3).await?;
assert!(matches!(changes.next().await?, StreamItem::Value(MapChange::Added { key, .. }) if key == "c"));
"#)]
    pub fn resubscribing(self) -> Resubscribing<MapChange<K, V>, WatchEnd>
    where
        K: 'static,
        V: 'static,
    {
        self.resubscribing_with_markers().convert(Ok, |end| end)
    }

    /// Like `resubscribing`, but the stream yields `None` after the existing entries.
    pub(crate) fn resubscribing_with_markers(self) -> Resubscribing<Option<MapChange<K, V>>, WatchEnd>
    where
        K: 'static,
        V: 'static,
    {
        // `Resubscribing` doesn't poll a stream again after the error that closed it.
        let with_markers = |mut stream: Self| stream::poll_fn(move |cx| stream.poll_marked(cx).map(Some));
        let subscriber = self.subscriber.clone();
        let is_current_first = self.is_current_first;
        let subscribe = move |present| {
            let registered = subscriber.register(present);
            let subscriber = subscriber.clone();
            async move {
                let registered =
                    registered.await?.map_err(|refusal| ResourceError::with_effect_of(&refusal))?;
                let stream = MapStream::new(subscriber, registered);
                Ok(with_markers(if is_current_first { stream.current_first() } else { stream }))
            }
        };
        let backend = self.subscriber.backend.clone();
        let first = with_markers(self);
        match backend {
            MapBackend::Table(table) => Resubscribing::new(&table, first, interruption, move |present| {
                subscribe(MapBackend::Table(present))
            }),
            MapBackend::Legacy(map) => Resubscribing::new(&map, first, interruption, move |present| {
                subscribe(MapBackend::Legacy(present))
            }),
        }
    }

    /// Waits for the next change and returns it.
    ///
    /// This method is cancel safe: if you drop the future before it completes, no change is lost.
    ///
    /// # Errors
    /// Returns a [`WatchEnd`] if the stream has closed, for example because your application read it too
    /// slowly or the session ended. All later calls return the same error.
    ///
    /// The exception is [`WatchEnd::Unreadable`], which affects only one change. You can keep reading after
    /// it.
    pub async fn next(&mut self) -> Result<MapChange<K, V>, WatchEnd> {
        poll_fn(|cx| self.poll(cx)).await
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<MapChange<K, V>, WatchEnd>> {
        loop {
            if let Some(change) = ready!(self.poll_marked(cx)).transpose() {
                return Poll::Ready(change);
            }
        }
    }

    /// Polls for the next change, or for the `None` that marks the end of the existing entries.
    fn poll_marked(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<MapChange<K, V>>, WatchEnd>> {
        if let Some((end, _)) = &self.end {
            return Poll::Ready(Err(end.clone()));
        }
        let change = ready!(self.poll_change(cx));
        if let Err(end) = &change
            && !matches!(end, WatchEnd::Unreadable(_))
        {
            self.end = Some((end.clone(), false));
            // Dropping the registration sends `Unwatch`. Skip that command if the servers have already
            // removed the watch.
            if let Some(mut registration) = self.registration.take()
                && matches!(end, WatchEnd::SessionEnded | WatchEnd::Deleted)
            {
                registration.watch = None;
            }
        }
        Poll::Ready(change)
    }

    fn poll_change(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<MapChange<K, V>>, WatchEnd>> {
        loop {
            match &mut self.phase {
                Phase::Changes => {
                    let (index, event) = match self.peeked.take() {
                        Some(peeked) => peeked,
                        None => ready!(self.poll_event(cx))?,
                    };
                    if self.follow(&event) {
                        return Poll::Ready(typed(self.encoding, index, event).map(Some));
                    }
                }
                Phase::Reading { page, shown } => {
                    let (at, page) = ready!(Pin::new(page).poll(cx)).map_err(WatchEnd::from)?;
                    let more_behind = page.entries.last().filter(|_| page.more).map(|(key, _)| key.clone());
                    let shown = shown.take();
                    let entries = page.entries.into_iter();
                    self.phase = Phase::Showing(CurrentPage { at, shown, entries, more_behind });
                }
                Phase::Showing(_) => {
                    if let Some(change) = self.show()? {
                        return Poll::Ready(Ok(Some(change)));
                    }
                }
                Phase::Complete => {
                    self.phase = Phase::Changes;
                    return Poll::Ready(Ok(None));
                }
            }
        }
    }

    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Result<(Index, MapEvent), WatchEnd>> {
        let received = ready!(self.events.poll_next(cx));
        Poll::Ready(received.map_err(end_of).and_then(|(index, event)| Ok((index, event?))))
    }

    /// Returns the next item to yield while the stream is working through a page of existing entries. Changes
    /// to the keys of earlier pages come first, if they happened before this page was read. Once the page is
    /// exhausted, moves to the next phase and returns `None`.
    fn show(&mut self) -> Result<Option<MapChange<K, V>>, WatchEnd> {
        let Phase::Showing(showing) = &mut self.phase else { return Ok(None) };
        loop {
            if self.peeked.is_none() {
                self.peeked = match self.events.try_next().map_err(end_of)? {
                    Some((index, event)) => Some((index, event?)),
                    None => None,
                };
            }
            match self.peeked.take_if(|(index, _)| *index <= showing.at) {
                Some((index, event)) if showing.concerns(&event) => {
                    return typed(self.encoding, index, event).map(Some);
                }
                Some(_) => {}
                None => break,
            }
        }
        if let Some((key, entry)) = showing.entries.next() {
            let (key, entry) = read(self.encoding, &key, &entry)?;
            return Ok(Some(MapChange::Current { key, entry }));
        }
        let rest = showing.more_behind.take().zip(self.registration.as_ref());
        self.phase = match rest {
            Some((last, registration)) => {
                Phase::Reading { page: registration.page(Some(&last))?, shown: Some(last) }
            }
            None => Phase::Complete,
        };
        Ok(None)
    }

    /// Updates `holds` for a single-key watch, and returns whether the stream should yield the event.
    ///
    /// `Cleared` is skipped if the key didn't exist. The stream can still receive that event, because another
    /// stream on the same resource instance may be watching other keys.
    fn follow(&mut self, event: &MapEvent) -> bool {
        if self.key.is_none() {
            return true;
        }
        match event {
            MapEvent::Added { entry: new, .. } | MapEvent::Updated { new, .. } => {
                self.holds = Some(new.clone());
                true
            }
            MapEvent::Removed { .. } | MapEvent::Cleared => self.holds.take().is_some(),
            MapEvent::Deleted => true,
        }
    }
}

fn interruption(end: &WatchEnd) -> Interruption {
    match end {
        WatchEnd::Unreadable(_) => Interruption::OneValue,
        WatchEnd::Lagged | WatchEnd::SessionEnded => Interruption::Gap,
        // The failure may be temporary. If it isn't, the attempt to resubscribe will report it.
        WatchEnd::Unread(ResourceError::NotDone(_) | ResourceError::Unknown(_)) => Interruption::Gap,
        WatchEnd::Deleted | WatchEnd::Undecodable | WatchEnd::Unread(_) | WatchEnd::RecoveryBlocked(_) => {
            Interruption::End
        }
    }
}

fn end_of(end: StreamEnd) -> WatchEnd {
    match end {
        StreamEnd::Lagged => WatchEnd::Lagged,
        _ => WatchEnd::SessionEnded,
    }
}

impl<K: DeserializeOwned, V: DeserializeOwned> Stream for MapStream<K, V> {
    type Item = Result<MapChange<K, V>, WatchEnd>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if matches!(self.end, Some((_, true))) {
            return Poll::Ready(None);
        }
        let change = ready!(self.poll(cx));
        if let Some((_, returned)) = &mut self.end {
            *returned = true;
        }
        Poll::Ready(Some(change))
    }
}

impl<K, V> fmt::Debug for MapStream<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MapStream")
            .field("map", &self.subscriber.backend)
            .field("events", &self.events)
            .field("end", &self.end)
            .finish_non_exhaustive()
    }
}

//! A local copy of a resource's content, which events keep up to date.

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use atomix_protocol::client::Consistency;
use atomix_protocol::{Index, Sequence, limits};
use atomix_session::{Renewal, Renewing, Session};
use imbl::OrdMap;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::error::ResourceError;
use crate::following::Watch;
use crate::handle::Handle;
use crate::operation::{Answer, Apply, Operation};
use crate::renewed::{PAUSE, keep_trying};
use crate::resource::Resource;
use crate::stream::{EventStream, Feed, StreamEnd, stream};

/// A resource whose content clients can copy: values by their keys.
pub trait Content: Resource + Apply<Self::Watch> + Apply<Self::Unwatch> + Answer<Self::Page> {
    /// Names a value.
    type Key: Ord + Clone + DeserializeOwned + Send + Sync + 'static;
    /// A value.
    type Value: Clone + PartialEq + DeserializeOwned + Send + Sync + 'static;
    /// The command that registers a watch.
    type Watch: Operation<Reply: Send>;
    /// The command that ends a watch.
    type Unwatch: Operation + From<Sequence> + 'static;
    /// The query that returns the values behind a key, in their order. An empty page is the last one.
    type Page: Operation<Reply: Into<Vec<(Self::Key, Self::Value)>> + Send> + From<Option<Self::Key>>;

    /// Registers a watch.
    fn watch() -> Self::Watch;

    /// Returns the change of the content that an event reports.
    fn told(event: Self::Event) -> Fact<Self::Key, Self::Value>;
}

/// A change of the content, as an event reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact<K, V> {
    /// The key has this value now, or none.
    Is(K, Option<V>),
    /// No key has a value any more.
    Cleared,
    /// Nothing.
    Nothing,
    /// The resource was deleted.
    End,
}

/// A change of a value in a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewChange<K, V> {
    /// The key.
    pub key: K,
    /// The value before. `None` if the key had none.
    pub before: Option<V>,
    /// The value now. `None` if the key has none any more.
    pub now: Option<V>,
}

/// A local copy of what a resource holds. Events update it while they arrive, so slow tasks of the program do not delay it.
///
/// If the client was too slow, or has recovered, the copy is read again, and streams get the differences.
/// That happens while the program waits for [`ViewChanges::next`] or [`View::refresh`], and at the start of each
/// later session. Until then the copy is old, and [`View::is_confirmed`] returns false.
pub struct View<R: Content>(Arc<Shared<R>>);

struct Shared<R: Content> {
    handle: Handle<R>,
    copy: Arc<Mutex<Copied<R>>>,
    /// The watch that keeps the copy exact.
    watch: Mutex<Option<Watch>>,
    stage: watch::Receiver<Stage>,
}

/// State of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Changes may be missing.
    Old,
    /// Exact, as far as events have arrived.
    Exact,
    /// No more events come.
    Ended,
}

/// Changes that events have reported since a watch was registered.
struct Changes<R: Content> {
    /// Index of the last event that removed all values.
    cleared: Option<Index>,
    /// The latest fact of each key since then, with its index. `None`: the key has no value any more.
    latest: BTreeMap<R::Key, (Index, Option<R::Value>)>,
}

struct Copied<R: Content> {
    values: OrdMap<R::Key, R::Value>,
    /// Number of the watch whose events change the values. 0: none, because the copy is old.
    current: u64,
    /// Changes since the start of each call that reads the content, by the number of its watch. Several calls
    /// can read at the same time, and the first that has everything completes the copy. So a future that is
    /// not polled delays no other.
    reading: BTreeMap<u64, Changes<R>>,
    /// Number of the last watch.
    last: u64,
    stage: watch::Sender<Stage>,
    feeds: Vec<Feed<ViewChange<R::Key, R::Value>>>,
}

impl<R: Content> Copied<R> {
    fn set(&mut self, key: R::Key, now: Option<R::Value>) {
        let before = match &now {
            Some(value) => self.values.insert(key.clone(), value.clone()),
            None => self.values.remove(&key),
        };
        if before != now {
            self.feeds.retain(Feed::is_open);
            for feed in &mut self.feeds {
                feed.push(ViewChange { key: key.clone(), before: before.clone(), now: now.clone() });
            }
        }
    }

    /// Handles an event of the watch with this number.
    fn event(&mut self, number: u64, index: Index, event: Result<R::Event, ResourceError>) {
        match event.map(R::told) {
            Ok(Fact::Is(key, value)) => match self.reading.get_mut(&number) {
                Some(changes) => drop(changes.latest.insert(key, (index, value))),
                None if number == self.current => self.set(key, value),
                None => {}
            },
            Ok(Fact::Cleared) => match self.reading.get_mut(&number) {
                Some(changes) => *changes = Changes { cleared: Some(index), latest: BTreeMap::new() },
                None if number == self.current => self.replace(OrdMap::new(), BTreeMap::new()),
                None => {}
            },
            Ok(Fact::Nothing) => {}
            Err(ResourceError::Lagged) => self.lose(number),
            Ok(Fact::End) | Err(_) => drop(self.stage.send_replace(Stage::Ended)),
        }
    }

    /// Handles a gap in the events of this watch.
    fn lose(&mut self, number: u64) {
        self.reading.remove(&number);
        if number == self.current {
            self.current = 0;
            self.advance(Stage::Exact, Stage::Old);
        }
    }

    /// Changes the stage, if it is the expected one. Returns whether it was.
    fn advance(&self, from: Stage, to: Stage) -> bool {
        self.stage.send_if_modified(|stage| {
            let is_expected = *stage == from;
            if is_expected {
                *stage = to;
            }
            is_expected
        })
    }

    /// Replaces the content by values that were read, with the newer changes that events have reported since.
    fn replace(
        &mut self,
        mut values: OrdMap<R::Key, R::Value>,
        changes: BTreeMap<R::Key, (Index, Option<R::Value>)>,
    ) {
        for (key, (_, value)) in changes {
            match value {
                Some(value) => drop(values.insert(key, value)),
                None => drop(values.remove(&key)),
            }
        }
        let gone: Vec<R::Key> =
            self.values.keys().filter(|key| !values.contains_key(*key)).cloned().collect();
        gone.into_iter().for_each(|key| self.set(key, None));
        values.into_iter().for_each(|(key, value)| self.set(key, Some(value)));
    }
}

/// Receives the events of one watch. It is dropped when its session has ended.
struct Sink<R: Content> {
    copy: Arc<Mutex<Copied<R>>>,
    number: u64,
}

impl<R: Content> Drop for Sink<R> {
    fn drop(&mut self) {
        locked(&self.copy).lose(self.number);
    }
}

impl<R: Content> View<R> {
    /// Copies what a resource holds.
    ///
    /// # Errors
    /// As [`Handle::command`].
    pub async fn new(handle: Handle<R>) -> Result<Self, ResourceError> {
        let (stage, receiver) = watch::channel(Stage::Old);
        let copy = Copied {
            values: OrdMap::new(),
            current: 0,
            reading: BTreeMap::new(),
            last: 0,
            stage,
            feeds: Vec::new(),
        };
        let shared = Arc::new(Shared {
            handle,
            copy: Arc::new(Mutex::new(copy)),
            watch: Mutex::default(),
            stage: receiver,
        });
        shared.read().await?;
        if let Some(client) = shared.handle.session().client() {
            let renewal: Arc<dyn Renewal> = shared.clone();
            client.renew(&client.present(), Arc::downgrade(&renewal));
        }
        Ok(View(shared))
    }

    /// Returns the values as they are now.
    #[must_use]
    pub fn values(&self) -> OrdMap<R::Key, R::Value> {
        locked(&self.0.copy).values.clone()
    }

    /// Returns whether the copy has all changes that completed before the client was last in contact with the cluster, and the client is in
    /// contact.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        let session = self.0.handle.session();
        *self.0.stage.borrow() == Stage::Exact && session.valid_until() > session.now()
    }

    /// Waits until the copy has all changes that completed before this call.
    ///
    /// # Errors
    /// As [`Handle::query`]; [`ResourceError::Deleted`].
    pub async fn refresh(&self) -> Result<(), ResourceError> {
        loop {
            self.0.read().await?;
            // The answer arrives after all events that precede it.
            self.0.handle.synchronize().await?;
            if *self.0.stage.borrow() != Stage::Old {
                return Ok(());
            }
        }
    }

    /// Returns all later changes.
    #[must_use]
    pub fn changes(&self) -> ViewChanges<R> {
        let (feed, changes) = stream(limits::HANDLE_QUEUE);
        locked(&self.0.copy).feeds.push(feed);
        ViewChanges { view: self.clone(), changes }
    }
}

impl<R: Content> Shared<R> {
    /// Reads the content, unless the copy is exact. Dropping the future leaves the copy as it was.
    async fn read(&self) -> Result<(), ResourceError> {
        loop {
            let stage = *self.stage.borrow();
            match stage {
                Stage::Exact => return Ok(()),
                Stage::Ended => return Err(ResourceError::Deleted),
                Stage::Old => self.read_once().await?,
            }
        }
    }

    /// Reads the content. The copy is exact afterwards, unless events were missing meanwhile.
    async fn read_once(&self) -> Result<(), ResourceError> {
        let handle = self.handle.present();
        let number = {
            let mut copy = locked(&self.copy);
            copy.last += 1;
            let number = copy.last;
            copy.reading.insert(number, Changes { cleared: None, latest: BTreeMap::new() });
            number
        };
        let sink = Sink { copy: self.copy.clone(), number };
        let events = handle.events(move |index, event| locked(&sink.copy).event(sink.number, index, event));
        let (registered, call) = Watch::begin::<R, _, R::Unwatch>(&handle, &R::watch(), events);
        let (since, _) = call.await?;
        // Earlier events were meant for other watches of this instance.
        if let Some(changes) = locked(&self.copy).reading.get_mut(&number) {
            changes.latest.retain(|_, (index, _)| *index > since);
            changes.cleared = changes.cleared.filter(|index| *index > since);
        }
        let (mut values, mut after) = (OrdMap::new(), None);
        loop {
            let page = handle.query(&R::Page::from(after), Consistency::Sequential);
            let page: Vec<_> = page.await?.1.into();
            let Some((last, _)) = page.last() else { break };
            after = Some(last.clone());
            values.extend(page);
        }
        let mut copy = locked(&self.copy);
        let changes = copy.reading.remove(&number);
        let is_missing = changes.is_none();
        if let Some(changes) = changes.filter(|_| copy.advance(Stage::Old, Stage::Exact)) {
            copy.current = number;
            // Events have reported everything that was written after the last clearing.
            let values = if changes.cleared.is_some() { OrdMap::new() } else { values };
            copy.replace(values, changes.latest);
            drop(copy);
            let last = self.watch.lock().unwrap_or_else(PoisonError::into_inner).replace(registered);
            // It uses the session, which may wait for the copy.
            drop(last);
            return Ok(());
        }
        drop(copy);
        let has_ended = is_missing && handle.session().state().is_final();
        if has_ended { Err(handle.session_ended()) } else { Ok(()) }
    }

    /// Reads the content whenever the copy is old. Resolves when no more changes will come.
    async fn keep(&self) {
        let mut stage = self.stage.clone();
        loop {
            let is_old =
                stage.wait_for(|stage| *stage != Stage::Exact).await.is_ok_and(|stage| *stage == Stage::Old);
            if !is_old || !self.handle.recovered().await {
                return;
            }
            match self.read().await {
                Ok(()) => {}
                Err(ResourceError::Deleted) => return,
                Err(_) => self.handle.session().sleep_until(self.handle.session().now() + PAUSE).await,
            }
        }
    }
}

impl<R: Content> Renewal for Shared<R> {
    fn renew(self: Arc<Self>, session: Arc<dyn Session>) -> Renewing {
        keep_trying(&self, session, |view| async move {
            view.handle.recovered().await && matches!(view.read().await, Ok(()) | Err(ResourceError::Deleted))
        })
    }
}

fn locked<R: Content>(copy: &Mutex<Copied<R>>) -> MutexGuard<'_, Copied<R>> {
    // A stream that is dropped meanwhile leaves nothing half changed.
    copy.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The changes of a view, one after the other. What this returns is in the view already.
pub struct ViewChanges<R: Content> {
    view: View<R>,
    changes: EventStream<ViewChange<R::Key, R::Value>>,
}

impl<R: Content> ViewChanges<R> {
    /// Waits for the next change. If the future is dropped, no change is lost.
    ///
    /// # Errors
    /// [`StreamEnd::Lagged`] if the program was too slow; [`StreamEnd::Ended`] if the resource was deleted,
    /// or the session has ended and the client does not recover.
    pub async fn next(&mut self) -> Result<ViewChange<R::Key, R::Value>, StreamEnd> {
        let mut keep = pin!(self.view.0.keep());
        let mut has_ended = false;
        poll_fn(|cx| {
            has_ended = has_ended || keep.as_mut().poll(cx).is_ready();
            match self.changes.poll_next(cx) {
                Poll::Pending if has_ended => Poll::Ready(Err(StreamEnd::Ended)),
                change => change,
            }
        })
        .await
    }
}

impl<R: Content> Clone for View<R> {
    fn clone(&self) -> Self {
        View(self.0.clone())
    }
}

impl<R: Content> fmt::Debug for View<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").field("handle", &self.0.handle).finish_non_exhaustive()
    }
}

impl<R: Content> fmt::Debug for ViewChanges<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ViewChanges").field("view", &self.view).finish_non_exhaustive()
    }
}

//! Reads the content of a view, and reads it again whenever the copy is old.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Poll;

use atomix_protocol::client::Consistency;
use atomix_session::{NotDone, Renewal, Renewing, Session, Subscription};
use imbl::OrdMap;
use tokio::sync::watch;

use super::Content;
use super::copy::{Freshness, LocalCopy, Sink, Status, locked};
use crate::client::handle::Handle;
use crate::client::per_session::keep_trying;
use crate::client::retry::Backoff;
use crate::client::stream::StreamEnd;
use crate::client::value_watch::Watch;
use crate::error::ResourceError;

/// The end of a view whose client opens no later session.
const CLIENT_ENDED: ResourceError = ResourceError::NotDone(NotDone::SessionEnded);

/// What the clones of a view share.
pub(super) struct Updater<R: Content> {
    pub(super) handle: Handle<R>,
    copy: Arc<Mutex<LocalCopy<R>>>,
    /// The watch that keeps the copy exact.
    watch: Mutex<Option<Watch>>,
    status: watch::Receiver<Status>,
    /// Alive while the background task exists.
    task: Weak<()>,
    /// Keeps the background task and a renewal from reading the same content twice.
    read_lock: tokio::sync::Mutex<()>,
}

impl<R: Content> Updater<R> {
    /// Reads the content, and starts the background task.
    pub(super) async fn start(handle: Handle<R>) -> Result<(Arc<Self>, Subscription), ResourceError> {
        let (copy, status) = LocalCopy::new();
        let alive = Arc::new(());
        let updater = Arc::new(Updater {
            handle,
            copy: Arc::new(Mutex::new(copy)),
            watch: Mutex::default(),
            status,
            task: Arc::downgrade(&alive),
            read_lock: tokio::sync::Mutex::default(),
        });
        let reader = &*updater;
        reader.handle.in_open_session(|present| async move { reader.read(&present).await }).await?;
        let session = updater.handle.session();
        if let Some(client) = session.client() {
            let renewal: Arc<dyn Renewal> = updater.clone();
            client.renew(&client.current(), Arc::downgrade(&renewal));
        }
        let task =
            session.spawn(Box::pin(Self::run(Arc::downgrade(&updater), updater.status.clone(), alive)));
        Ok((updater, task))
    }

    /// The background task. While the copy is exact, it keeps neither the view nor the client alive.
    async fn run(updater: Weak<Self>, mut status: watch::Receiver<Status>, _alive: Arc<()>) {
        // If the client's runtime drops this task, a waiter on another thread must learn that the view has
        // ended.
        let last = updater.clone();
        let _end = Subscription::new(move || {
            if let Some(updater) = last.upgrade() {
                updater.copy().end(CLIENT_ENDED);
            }
        });
        while status.wait_for(|status| status.freshness == Freshness::Old).await.is_ok() {
            let Some(updater) = updater.upgrade() else { return };
            updater.catch_up(true).await;
        }
    }

    /// Does the work of the background task if there is none, because the session has no runtime. Resolves
    /// when there is nothing more to do.
    pub(super) async fn inline_update(self: Arc<Self>) {
        let mut status = self.status.clone();
        while self.has_no_task()
            && status
                .wait_for(|status| status.freshness != Freshness::Exact)
                .await
                .is_ok_and(|status| status.freshness == Freshness::Old)
        {
            // The program may stop polling this future, so it must not hold up a renewal.
            self.catch_up(false).await;
        }
    }

    pub(super) fn has_no_task(&self) -> bool {
        self.task.strong_count() == 0
    }

    /// Tries to read until the copy is exact or has ended.
    async fn catch_up(&self, takes_lock: bool) {
        let mut backoff = Backoff::default();
        while self.handle.recovered().await {
            let read_lock = if takes_lock { Some(self.read_lock.lock().await) } else { None };
            if self.attempt().await {
                return;
            }
            drop(read_lock);
            backoff.pause(&**self.handle.session()).await;
        }
        self.copy().end(CLIENT_ENDED);
    }

    /// Reads the content. Returns whether the copy is exact or has ended.
    async fn attempt(&self) -> bool {
        self.read(&self.handle.present()).await.is_ok() || self.freshness() != Freshness::Old
    }

    /// Reads the content in the session of `present`, unless the copy is exact. Dropping the future leaves
    /// the copy as it was.
    pub(super) async fn read(&self, present: &Handle<R>) -> Result<(), ResourceError> {
        loop {
            match self.freshness() {
                Freshness::Exact => return Ok(()),
                Freshness::Ended(reason) => return Err(reason),
                Freshness::Old => self.read_once(present).await.inspect_err(|error| {
                    // A view outlasts more than transient errors, because a stopped resource may resume.
                    if *error == ResourceError::Deleted || (error.is_denied() && !error.is_transient()) {
                        self.copy().end(error.clone());
                    }
                })?,
            }
        }
    }

    /// Reads the content. The copy is exact afterwards, unless events were missing meanwhile.
    async fn read_once(&self, handle: &Handle<R>) -> Result<(), ResourceError> {
        let number = self.copy().begin_read();
        let events = Sink::subscribe(handle, self.copy.clone(), number);
        let (registered, call) = Watch::begin::<R, _, R::Unwatch>(handle, &R::watch(), events);
        let (since, _) = call.await?;
        self.copy().registered(number, since);
        let mut values = OrdMap::new();
        let mut after = None;
        loop {
            let page = handle.query(&R::Page::from(after), Consistency::Sequential);
            let (_, page) = page.await?;
            let is_last = R::is_last(&page);
            let page: Vec<_> = page.into();
            let Some((last, _)) = page.last() else { break };
            after = Some(last.clone());
            values.extend(page);
            // Events bring the keys that were added since.
            if is_last {
                break;
            }
        }
        let mut copy = self.copy();
        if copy.finish_read(number, values) {
            let last = self.watch.lock().unwrap_or_else(PoisonError::into_inner).replace(registered);
            // Dropping a watch uses the session, which may wait for the copy.
            drop(copy);
            drop(last);
            return Ok(());
        }
        drop(copy);
        let has_ended = self.freshness() == Freshness::Old && handle.session().state().is_final();
        if has_ended { Err(handle.session_ended()) } else { Ok(()) }
    }

    /// Waits for a version after `seen`, and returns it.
    pub(super) async fn version_after(self: &Arc<Self>, seen: u64) -> Result<u64, StreamEnd> {
        let mut status = self.status.clone();
        let mut version = pin!(async {
            let has_news =
                |status: &Status| status.version > seen || matches!(status.freshness, Freshness::Ended(_));
            status.wait_for(has_news).await.map_or(seen, |status| status.version)
        });
        let mut inline_update = pin!(Some(self.clone().inline_update()));
        poll_fn(|cx| {
            if inline_update.as_mut().as_pin_mut().is_some_and(|work| work.poll(cx).is_ready()) {
                inline_update.set(None);
            }
            let version = std::task::ready!(version.as_mut().poll(cx));
            Poll::Ready(if version > seen { Ok(version) } else { Err(StreamEnd::Ended) })
        })
        .await
    }

    /// Returns why the copy can't catch up any more. It does not wait for the background task to notice the
    /// end of the client.
    pub(super) fn end(&self) -> Option<ResourceError> {
        match self.freshness() {
            Freshness::Exact => None,
            Freshness::Ended(reason) => Some(reason),
            Freshness::Old => {
                let session = self.handle.session();
                let recovers = session.client().is_some_and(|client| *client.goes_on().borrow());
                (!recovers && session.state().is_final()).then_some(CLIENT_ENDED)
            }
        }
    }

    pub(super) fn copy(&self) -> MutexGuard<'_, LocalCopy<R>> {
        locked(&self.copy)
    }

    pub(super) fn freshness(&self) -> Freshness {
        self.status.borrow().freshness.clone()
    }

    pub(super) fn version(&self) -> u64 {
        self.status.borrow().version
    }
}

/// The copy is exact again before the client reports that it has recovered.
impl<R: Content> Renewal for Updater<R> {
    fn renew(self: Arc<Self>, session: Arc<dyn Session>) -> Renewing {
        keep_trying(&self, session, |updater| async move {
            if !updater.handle.recovered().await {
                return false;
            }
            let _read_lock = updater.read_lock.lock().await;
            updater.copy().forget_denial();
            updater.attempt().await
        })
    }
}

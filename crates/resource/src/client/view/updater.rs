//! Loads a view's contents, and reloads them whenever the local copy becomes stale.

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
use crate::client::retry::{Backoff, Patience};
use crate::client::stream::StreamEnd;
use crate::client::value_watch::Watch;
use crate::error::ResourceError;

/// The error that ends a view when its session is over and the client won't open another one.
const CLIENT_ENDED: ResourceError = ResourceError::NotDone(NotDone::SessionEnded);

/// The state that all clones of a view share.
pub(super) struct Updater<R: Content> {
    pub(super) handle: Handle<R>,
    copy: Arc<Mutex<LocalCopy<R>>>,
    /// The watch whose events keep the copy in sync.
    watch: Mutex<Option<Watch>>,
    status: watch::Receiver<Status>,
    /// Shows whether the background task still exists. The task holds the only strong reference.
    task: Weak<()>,
    /// Prevents the background task and session recovery from both loading the contents at the same time.
    read_lock: tokio::sync::Mutex<()>,
}

impl<R: Content> Updater<R> {
    /// Loads the contents and starts the background task.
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

    /// The background task, which reloads the copy whenever it becomes stale. While the copy is in sync, the
    /// task keeps neither the view nor the client alive.
    async fn run(updater: Weak<Self>, mut status: watch::Receiver<Status>, _alive: Arc<()>) {
        // End the view if the client's runtime drops this task, so that waiters on other threads don't hang.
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

    /// Does the background task's work in the caller's task, for sessions that have no runtime. Returns once
    /// the view has ended, or immediately if there is a background task.
    pub(super) async fn inline_update(self: Arc<Self>) {
        let mut status = self.status.clone();
        while self.has_no_task()
            && status
                .wait_for(|status| status.freshness != Freshness::Exact)
                .await
                .is_ok_and(|status| status.freshness == Freshness::Old)
        {
            // Don't take `read_lock`. The application may stop polling this future, which would then block
            // session recovery.
            self.catch_up(false).await;
        }
    }

    pub(super) fn has_no_task(&self) -> bool {
        self.task.strong_count() == 0
    }

    /// Retries loading the contents until the copy is in sync or the view has ended.
    async fn catch_up(&self, takes_lock: bool) {
        self.report_blocked_recovery().await;
        let mut backoff = Backoff::default();
        while self.has_session().await {
            let read_lock = if takes_lock { Some(self.read_lock.lock().await) } else { None };
            if self.attempt().await {
                return;
            }
            drop(read_lock);
            backoff.pause(&**self.handle.session()).await;
        }
        self.copy().end(CLIENT_ENDED);
    }

    /// Waits for a live session, and returns `false` if there won't be one. A lost guard that blocks the
    /// recovery ends the view's streams, but the view itself catches up once the guard is dropped.
    async fn has_session(&self) -> bool {
        if let Err(ResourceError::RecoveryBlocked(_)) = self.handle.until_recovered().await {
            self.copy().end_feeds(StreamEnd::RecoveryBlocked);
        }
        self.handle.next_session(Patience::Unlimited).await.is_ok()
    }

    /// Waits for the next session, and reports a change if a lost guard delays it for too long. The task that
    /// waits for a change may be the one that holds the guard, and its next read then fails.
    async fn report_blocked_recovery(&self) {
        let Some(client) = self.handle.session().client() else { return };
        if client.recovered(|| client.is_overdue() || !client.state().is_final()).await && client.is_overdue()
        {
            self.copy().wake_waiters();
        }
    }

    /// Tries once to load the contents. Returns `true` if the copy is in sync or the view has ended.
    async fn attempt(&self) -> bool {
        self.read(&self.handle.present()).await.is_ok() || self.freshness() != Freshness::Old
    }

    /// Loads the contents through the handle `present`, unless the copy is already in sync. Dropping the
    /// future leaves the copy unchanged.
    pub(super) async fn read(&self, present: &Handle<R>) -> Result<(), ResourceError> {
        loop {
            match self.freshness() {
                Freshness::Exact => return Ok(()),
                Freshness::Ended(reason) => return Err(reason),
                Freshness::Old => self.read_once(present).await.inspect_err(|error| {
                    // End the view only if the resource was deleted, or if an ACL rule or a limit on
                    // resources or handles rejected the request. Keep retrying after other errors, even ones
                    // that aren't transient, because a stopped resource may be resumed.
                    if *error == ResourceError::Deleted || (error.is_denied() && !error.is_transient()) {
                        self.copy().end(error.clone());
                    }
                })?,
            }
        }
    }

    /// Registers a new watch and reads all pages of the contents. The copy is in sync afterward, unless
    /// events were lost in the meantime.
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
            // Any keys that are added after the last page was read arrive as events.
            if is_last {
                break;
            }
        }
        let mut copy = self.copy();
        if copy.finish_read(number, values) {
            let last = self.watch.lock().unwrap_or_else(PoisonError::into_inner).replace(registered);
            // Unlock the copy first. Dropping a watch calls into the session, which may be waiting for that
            // lock.
            drop(copy);
            drop(last);
            return Ok(());
        }
        drop(copy);
        let has_ended = self.freshness() == Freshness::Old && handle.session().state().is_final();
        if has_ended { Err(handle.session_ended()) } else { Ok(()) }
    }

    /// Waits until the copy's version is greater than `seen`, and returns the new version.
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

    /// Returns the reason why the copy can no longer catch up, if any.
    ///
    /// This method checks the session itself, because the background task may not have noticed yet that the
    /// client has ended.
    pub(super) fn end(&self) -> Option<ResourceError> {
        if let Freshness::Ended(reason) = self.freshness() {
            return Some(reason);
        }
        let session = self.handle.session();
        let recovers = || session.client().is_some_and(|client| *client.goes_on().borrow());
        (session.state().is_final() && !recovers()).then_some(CLIENT_ENDED)
    }

    /// Returns the reason why the copy won't catch up by itself, if any. In addition to the reasons for
    /// [`Updater::end`], a lost guard may block the client's recovery for any length of time.
    pub(super) fn obstacle(&self) -> Option<ResourceError> {
        if let Freshness::Ended(reason) = self.freshness() {
            return Some(reason);
        }
        let session = self.handle.session();
        let recovers = || session.client().is_some_and(|client| client.refusal() == NotDone::Recovering);
        (session.state().is_final() && !recovers()).then_some(CLIENT_ENDED)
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

/// Reloads the copy during session recovery, so that it is in sync before the client reports that it has
/// recovered.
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

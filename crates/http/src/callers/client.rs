//! The Atomix client that acts for a caller.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use atomix::resource::{Resource, ResourceHandle, delegation, idempotency};
use atomix::{Atomix, ClientState};
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;

use super::cache::Cache;
use crate::problem::{Code, Problem, Result};
use crate::request::idempotency::is_replay;

pub(crate) struct Client {
    pub(crate) atomix: Atomix,
    states: watch::Receiver<ClientState>,
    /// Open handles, which are cached because opening a resource costs a write.
    handles: Cache,
    /// The sources of event streams, which take much more memory than handles.
    pub(crate) feeds: Cache,
    /// Whether `can_contend` has returned `true`. A cluster never disables a feature.
    is_upgraded: AtomicBool,
    /// Whether `accepts_numbers` has returned `true`.
    has_numbers: AtomicBool,
}

/// A handle whose resource can be opened with its default configuration.
pub(crate) trait Plain:
    ResourceHandle<State: Resource<Configuration: Default + Sync>> + Clone + Send + Sync + 'static
{
}

impl<H: ResourceHandle<State: Resource<Configuration: Default + Sync>> + Clone + Send + Sync + 'static> Plain
    for H
{
}

impl Client {
    pub(crate) fn new(atomix: Atomix, spare_handles: Arc<Semaphore>) -> Self {
        Client {
            states: atomix.states(),
            atomix,
            handles: Cache::new(Some(spare_handles)),
            feeds: Cache::new(None),
            is_upgraded: AtomicBool::new(false),
            has_numbers: AtomicBool::new(false),
        }
    }

    pub(super) fn is_connected(&self) -> bool {
        matches!(*self.states.borrow(), ClientState::Connected { .. })
    }

    pub(super) fn has_ended(&self) -> bool {
        *self.states.borrow() == ClientState::Ended
    }

    /// Returns whether the cluster can tell a second request for a lock from a retry of the first one.
    pub(crate) async fn can_contend(&self) -> Result<bool> {
        if !self.is_upgraded.load(Ordering::Relaxed) {
            let session = self.atomix.session().await?;
            let is_on =
                delegation::can_contend(&*session).await.map_err(|error| Problem::from(error).of_read())?;
            self.is_upgraded.fetch_or(is_on, Ordering::Relaxed);
        }
        Ok(self.is_upgraded.load(Ordering::Relaxed))
    }

    /// Returns whether the cluster accepts the numbers of writes.
    pub(crate) async fn accepts_numbers(&self) -> Result<bool> {
        if !self.has_numbers.load(Ordering::Relaxed) {
            let is_on = idempotency::accepts_numbers(&*self.atomix.session().await?).await;
            let is_on = is_on.map_err(|error| Problem::from(error).of_read())?;
            self.has_numbers.fetch_or(is_on, Ordering::Relaxed);
        }
        Ok(self.has_numbers.load(Ordering::Relaxed))
    }

    /// Runs `call` on the resource at `path`, creating the resource if it doesn't exist.
    pub(crate) async fn create<H: Plain, T, F>(&self, path: &str, call: impl Fn(H) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        self.call(path, || async { Ok(self.atomix.get(path).await?) }, call).await
    }

    /// Runs `call` on the resource at `path`, or returns `None` if the resource doesn't exist. Reads use this
    /// method so that they don't create resources.
    pub(crate) async fn find<H: Plain, T, F>(&self, path: &str, call: impl Fn(H) -> F) -> Result<Option<T>>
    where
        F: Future<Output = Result<T>>,
    {
        self.find_with(path, || async { Ok(self.atomix.get(path).await?) }, call).await
    }

    /// Like [`Client::find`], but uses `open` to open the handle.
    pub(crate) fn find_with<H, T, O, F>(
        &self,
        path: &str,
        open: impl Fn() -> O,
        call: impl Fn(H) -> F,
    ) -> impl Future<Output = Result<Option<T>>>
    where
        H: Clone + Send + Sync + 'static,
        O: Future<Output = Result<H>>,
        F: Future<Output = Result<T>>,
    {
        self.call_if(false, path, open, call)
    }

    /// Like [`Client::call`], but returns `None` if the resource doesn't exist and `may_create` isn't set.
    pub(super) async fn call_if<H, T, O, F>(
        &self,
        may_create: bool,
        path: &str,
        open: impl Fn() -> O,
        call: impl Fn(H) -> F,
    ) -> Result<Option<T>>
    where
        H: Clone + Send + Sync + 'static,
        O: Future<Output = Result<H>>,
        F: Future<Output = Result<T>>,
    {
        let open = &open;
        let is_missing = &AtomicBool::new(false);
        let existing = || async move {
            if may_create || is_replay() || self.atomix.exists(path).await?.is_some() {
                return open().await;
            }
            is_missing.store(true, Ordering::Relaxed);
            Err(Problem::new(Code::NotFound, path))
        };
        match self.call(path, existing, call).await {
            Err(_) if is_missing.load(Ordering::Relaxed) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Runs `call` with the cached handle for `path`, or with a new one from `open`.
    ///
    /// If the cached handle's resource was deleted, this opens the path again and retries the call.
    pub(crate) async fn call<H, T, O, F>(
        &self,
        path: &str,
        open: impl Fn() -> O,
        call: impl Fn(H) -> F,
    ) -> Result<T>
    where
        H: Clone + Send + Sync + 'static,
        O: Future<Output = Result<H>>,
        F: Future<Output = Result<T>>,
    {
        let mut kept = self.kept::<H>(path);
        loop {
            let is_kept = kept.is_some();
            let handle = match kept.take() {
                Some(handle) => handle,
                // If opening the resource fails, this request's write hasn't taken effect, so report the
                // error as *not done*.
                None => {
                    let opened = self.with_room(&open).await;
                    self.keep(path, opened.map_err(|problem| self.explain(path, problem.of_read()))?)
                }
            };
            match call(H::clone(&handle)).await {
                Ok(value) => return Ok(value),
                Err(problem) if is_kept && problem.code == Code::Deleted => self.forget::<H>(path),
                Err(problem) => return Err(self.explain(path, problem)),
            }
        }
    }

    /// Rewrites a `Forbidden` problem to say which permission is missing at `path`, if a server reported it.
    pub(crate) fn explain(&self, path: &str, problem: Problem) -> Problem {
        match self.atomix.missing_right().filter(|_| problem.code == Code::Forbidden) {
            Some(missing) if missing.path() == path => Problem::new(Code::Forbidden, missing),
            _ => problem,
        }
    }

    /// See [`Cache::get`].
    pub(crate) fn kept<T: Send + Sync + 'static>(&self, name: &str) -> Option<Arc<T>> {
        self.handles.get(name)
    }

    /// See [`Cache::insert`].
    pub(crate) fn keep<T: Send + Sync + 'static>(&self, name: &str, value: T) -> Arc<T> {
        self.handles.insert(name, value)
    }

    pub(crate) fn forget<T: 'static>(&self, name: &str) {
        self.handles.remove::<T>(name);
    }

    /// Opens a handle without caching it, and creates the resource if it doesn't exist.
    pub(crate) async fn open<H: Plain>(&self, path: &str) -> std::result::Result<H, atomix::Error> {
        self.with_room(|| self.atomix.get(path)).await
    }

    /// Opens a handle. If the session has as many as the cluster allows, closes idle ones and tries again.
    pub(crate) async fn with_room<H, E, O>(&self, open: impl Fn() -> O) -> std::result::Result<H, E>
    where
        E: Clone + Into<Problem>,
        O: Future<Output = std::result::Result<H, E>>,
    {
        let lacks_handles = |opened: &std::result::Result<H, E>| {
            opened.as_ref().is_err_and(|error| error.clone().into().lacks_handles)
        };
        let opened = open().await;
        if !(lacks_handles(&opened) && self.handles.shrink()) {
            return opened;
        }
        drop(opened);
        // The leader counts a handle until its closing is applied, which nobody is told about.
        for pause in [10, 100, 1_000] {
            sleep(Duration::from_millis(pause)).await;
            let opened = open().await;
            if !lacks_handles(&opened) {
                return opened;
            }
        }
        open().await
    }

    pub(crate) fn close_idle(&self) {
        self.handles.close_idle();
        self.feeds.close_idle();
    }
}

//! What a handle attaches to its open resource: a subscription, waiting calls, streams.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use atomix_session::{Renewing, Session};

use super::handle::Handle;
use super::instance::OpenInstance;
use super::retry::Backoff;
use crate::state::resource::Resource;

/// What a handle attaches to its open resource. It is attached when it is first used, and again in each later
/// session of a client that recovers.
pub struct PerSession<T>(Mutex<Option<(Arc<OpenInstance>, Arc<T>)>>);

impl<T> PerSession<T> {
    /// Returns what is attached in the session of `handle`, which is [present](Handle::present). If there is
    /// nothing yet, `attach` makes it.
    pub fn of<R: Resource>(&self, handle: &Handle<R>, attach: impl FnOnce() -> T) -> Arc<T> {
        let instance = handle.open_instance();
        let mut attached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, attached)) = attached.as_ref().filter(|(at, _)| Arc::ptr_eq(at, &instance)) {
            return attached.clone();
        }
        let new = Arc::new(attach());
        let last = attached.replace((instance, new.clone()));
        drop(attached);
        // It may use its session when it is dropped.
        drop(last);
        new
    }
}

impl<T> Default for PerSession<T> {
    fn default() -> Self {
        PerSession(Mutex::new(None))
    }
}

impl<T> fmt::Debug for PerSession<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PerSession")
    }
}

/// Repeats an attempt to renew `owner` in a new session, until the attempt returns true or the session ends.
///
/// Between the attempts, the future does not keep `owner` alive. It ends when the program has dropped
/// `owner`.
#[doc(hidden)]
pub fn keep_trying<T, F>(owner: &Arc<T>, session: Arc<dyn Session>, attempt: fn(Arc<T>) -> F) -> Renewing
where
    T: Send + Sync + 'static,
    F: Future<Output = bool> + Send + 'static,
{
    let owner = Arc::downgrade(owner);
    Box::pin(async move {
        let mut backoff = Backoff::default();
        while !session.state().is_final()
            && let Some(owner) = owner.upgrade()
            && !attempt(owner).await
        {
            backoff.pause(&*session).await;
        }
    })
}

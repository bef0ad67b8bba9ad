//! Client-side state that a handle recreates in each session, such as subscriptions, waiting calls and
//! streams.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use atomix_session::{Renewing, Session};

use super::grant::owners::Owners;
use super::handle::Handle;
use super::instance::OpenInstance;
use super::retry::Backoff;
use crate::state::resource::Resource;

/// Holds client-side state that is valid for only one session, such as a handle's event subscription.
///
/// The state is created on first use. If the client recovers from a lost session, the state is created again
/// on first use in the new session.
pub struct PerSession<T>(Mutex<Option<(Arc<OpenInstance>, Arc<T>)>>);

impl<T> PerSession<T> {
    /// Returns the state for the session of `handle`, calling `attach` to create it if it doesn't exist yet.
    ///
    /// You must pass a handle that is bound to one session, as returned by [`Handle::present`].
    pub fn of<R: Resource>(&self, handle: &Handle<R>, attach: impl FnOnce() -> T) -> Arc<T> {
        let instance = handle.open_instance();
        let mut attached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, attached)) = attached.as_ref().filter(|(at, _)| Arc::ptr_eq(at, &instance)) {
            return attached.clone();
        }
        let new = Arc::new(Owners::sharing(attach));
        let last = attached.replace((instance, new.clone()));
        drop(attached);
        // Drop the old state outside the lock, because its destructor may call into its session.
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

/// Returns a future that restores `owner` in a new session by calling `attempt` until it succeeds.
///
/// The future completes when `attempt` returns `true`, when the session ends, or when the application has
/// dropped `owner`. It doesn't keep `owner` alive between attempts.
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

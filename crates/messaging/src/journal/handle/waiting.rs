//! Waits until a read has something to return.
//!
//! Readers always get their items from a query. If it returns none, they wait for an event and ask again.
//! Nothing but the position matters for correctness, so they can continue in any session.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use atomix_resource::{
    Backoff, Consistency, Handle, Index, PerSession, ResourceError, Sequence, Subscription,
};
use tokio::sync::{Mutex, watch};

use crate::journal::error::JournalError;
use crate::journal::op::{EncodedPage, Read, Rejection, Source, Subscribe, Unsubscribe, Wakeup};
use crate::journal::position::Start;
use crate::journal::state::Journal;

/// What the clones of a handle and their readers share in order to wait.
pub(super) struct Waiting {
    /// A handle without an idempotency key or a fencing token.
    pub(super) handle: Handle<Journal>,
    wakeups: PerSession<Wakeups>,
}

impl Waiting {
    pub(super) fn new(handle: Handle<Journal>) -> Self {
        Waiting { handle, wakeups: PerSession::default() }
    }

    /// Returns the first nonempty page of `read`. Retries after temporary errors and lost sessions.
    pub(super) async fn page(self: Arc<Self>, mut read: Read) -> Result<EncodedPage, JournalError> {
        let mut backoff = Backoff::default();
        loop {
            match self.page_in_session(&mut read).await {
                Ok(page) => return Ok(page?),
                Err(error) => self.handle.wait_to_retry(error, &mut backoff).await?,
            }
        }
    }

    async fn page_in_session(
        &self,
        read: &mut Read,
    ) -> Result<Result<EncodedPage, Rejection>, ResourceError> {
        let handle = self.handle.present();
        let wakeups = self.wakeups.of(&handle, || Wakeups::new(&handle));
        let mut ended = wakeups.ended.clone();
        loop {
            // Check the subscription before the query, so that any change that the query misses causes an
            // event that this loop hasn't seen.
            ended.mark_unchanged();
            let is_subscribed = wakeups.is_subscribed();
            let after = match handle.query(&*read, Consistency::Linearizable).await?.1 {
                Ok(page) if page.heads.is_empty() => page.after,
                result => return Ok(result),
            };
            if let Source::Start(start) = &mut read.source {
                *start = Start::After(after);
            }
            if is_subscribed {
                // This fails when the session ends, which the next query reports.
                _ = ended.changed().await;
            } else {
                wakeups.subscribe().await?;
            }
        }
    }
}

/// The subscription of a handle in one session.
struct Wakeups {
    handle: Handle<Journal>,
    /// The number of the entry that last ended the subscriptions. Every event marks this as changed.
    ended: watch::Receiver<Index>,
    /// The number of the entry that started the latest subscription that is known to have succeeded.
    started: AtomicU64,
    /// The latest attempt to subscribe. The lock makes concurrent readers share an attempt.
    attempt: Mutex<Option<Attempt>>,
    _events: Subscription,
}

struct Attempt {
    command: Sequence,
    is_confirmed: bool,
}

impl Wakeups {
    fn new(handle: &Handle<Journal>) -> Self {
        let (sender, ended) = watch::channel(Index::ZERO);
        let events = handle.events(move |index, event| {
            sender.send_modify(|ended| {
                // The servers also end a subscription if they have to drop its events.
                if event != Ok(Wakeup { is_last: false }) {
                    *ended = index;
                }
            });
        });
        let handle = handle.clone();
        Wakeups { handle, ended, started: AtomicU64::new(0), attempt: Mutex::new(None), _events: events }
    }

    fn is_subscribed(&self) -> bool {
        self.started.load(Ordering::Acquire) > self.ended.borrow().0
    }

    async fn subscribe(&self) -> Result<(), ResourceError> {
        let mut attempt = self.attempt.lock().await;
        if self.is_subscribed() {
            return Ok(());
        }
        // An attempt whose caller gave up may have succeeded.
        if let Some(Attempt { command, is_confirmed: false }) = attempt.take() {
            self.handle.command_detached(&Unsubscribe { subscription: command });
        }
        let numbered = |command| *attempt = Some(Attempt { command, is_confirmed: false });
        let call = self.handle.command_numbered(&Subscribe {}, numbered);
        self.started.store(call.await?.0.0, Ordering::Release);
        attempt.iter_mut().for_each(|attempt| attempt.is_confirmed = true);
        Ok(())
    }
}

impl Drop for Wakeups {
    fn drop(&mut self) {
        let is_subscribed = self.is_subscribed();
        if let Some(attempt) = self.attempt.get_mut().take().filter(|it| is_subscribed || !it.is_confirmed) {
            self.handle.command_detached(&Unsubscribe { subscription: attempt.command });
        }
    }
}

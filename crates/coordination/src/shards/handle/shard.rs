//! The guard that is passed to a shard's handler.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use atomix_resource::fencing::{Fencing, FencingToken};
use atomix_resource::grant::{Hold, Loss, Lost, WeakHold, run_while_valid};
use atomix_resource::{ClusterId, Index, Joinable};
use futures_lite::future::or;
use tokio::sync::watch;

use crate::shards::layout::{ShardId, locate};
use crate::token::Token;

/// The state through which a member tells one shard's `Tenure` and guards that they must stop.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Signals {
    /// The highest fencing token that the member was asked to give up. The handler must stop if its token is
    /// at most this value. We store a token rather than a flag, because the request to stop can arrive before
    /// the response to the claim.
    pub(super) recalled: Index,
    /// Set when the `Tenure` invalidates its guards, to `Some(Some(reason))` if the shard was lost and to
    /// `Some(None)` otherwise. The shard can already be lost while this is still `None`.
    pub(super) end: Option<Option<Loss>>,
}

/// A guard that represents ownership of a shard. Your handler receives one each time it is started.
///
/// The guard is valid until the handler ends or the shard is lost, and it never becomes valid again.
///
/// The guard is cheap to clone, and you can send clones to other tasks. A clone doesn't extend your
/// ownership: all clones become invalid when the handler ends.
#[derive(Clone)]
pub struct Shard(Arc<Inner>);

struct Inner {
    id: ShardId,
    count: Option<u32>,
    token: FencingToken,
    /// A weak reference, so that a clone that outlives the handler doesn't delay the shard's release.
    hold: Weak<Hold>,
    /// A second reference to the same `Hold`, which lets us wait until the shard is lost.
    grant: WeakHold,
    signals: watch::Sender<Signals>,
    /// Counts the work that is running under this guard. Each call to [`Shard::run`] holds a receiver.
    runs: watch::Sender<()>,
}

impl Shard {
    pub(super) fn new(
        id: ShardId,
        count: Option<u32>,
        hold: &Arc<Hold>,
        signals: watch::Sender<Signals>,
    ) -> Self {
        let token = hold.fencing_token();
        let grant = hold.downgrade();
        let runs = watch::Sender::new(());
        Shard(Arc::new(Inner { id, count, token, hold: Arc::downgrade(hold), grant, signals, runs }))
    }

    /// Waits until no call to [`Shard::run`] is in progress, and every value that `keep` returned was
    /// dropped.
    pub(super) async fn runs_ended(&self) {
        self.0.runs.closed().await;
    }

    /// Returns the number or the name of the shard.
    #[must_use]
    pub fn id(&self) -> &ShardId {
        &self.0.id
    }

    /// Returns the total number of shards, or `None` if the shards are named. The number doesn't change while
    /// this guard is valid.
    #[must_use]
    pub fn count(&self) -> Option<u32> {
        self.0.count
    }

    /// Returns whether `key` [belongs](crate::shards::Layout::shard_of) to this shard.
    ///
    /// This doesn't check whether the guard is still valid.
    #[must_use]
    pub fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        locate(self.0.count, key.as_ref()).as_ref() == Some(&self.0.id)
    }

    /// Returns the fencing token for this period of ownership.
    ///
    /// The token is unique, and any shard that is acquired later gets a higher one.
    #[must_use]
    pub fn token(&self) -> Token {
        self.0.token.token.into()
    }

    /// Returns `true` if the handler should finish its work and return. This happens when the shard has to
    /// move, when the member is stopping, or when the guard is no longer valid.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        let recalled = self.0.signals.borrow().recalled;
        recalled >= self.0.token.token || self.valid_for().is_zero()
    }

    /// Waits until the handler should finish its work and return.
    ///
    /// The future resolves when the shard has to move or the member is stopping. In those cases, the guard is
    /// still valid, so the handler can save its progress. The future also resolves when the shard is lost.
    pub fn stopping(&self) -> Joinable<impl Future<Output = ()> + Send> {
        Joinable::new(or(self.signalled(|signals| signals.recalled >= self.0.token.token), self.lost()))
    }

    /// Returns how much longer this member is guaranteed to be the shard's only owner, even if the client
    /// hears nothing more from the cluster. Returns zero once the guard is no longer valid.
    ///
    /// The [`lock`](crate::lock#clocks) module explains what this assumes about clocks.
    #[must_use]
    pub fn valid_for(&self) -> Duration {
        let hold = self.0.hold.upgrade().filter(|_| self.0.signals.borrow().end.is_none());
        hold.map_or(Duration::ZERO, |hold| hold.valid_for())
    }

    /// Waits until the guard is no longer valid, because the shard was lost or its handler ended.
    pub fn lost(&self) -> Joinable<impl Future<Output = ()> + Send> {
        // Watch the grant directly instead of relying on the member's task, which a handler may be blocking.
        // Boxing this future keeps the handlers' futures small.
        let lost = Box::pin(self.0.grant.clone().wait_for_loss());
        Joinable::new(or(self.signalled(|signals| signals.end.is_some()), lost))
    }

    /// Returns the reason why the shard was lost. Returns `None` if the guard is still valid, or if the shard
    /// was released normally.
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        let hold = self.0.hold.upgrade();
        let end = self.0.signals.borrow().end;
        end.unwrap_or_else(|| hold?.loss())
    }

    /// Runs `work` for as long as the guard is valid, and cancels it when the guard becomes invalid.
    ///
    /// You should use this method in any task that your handler spawns, so that the task stops when the
    /// handler does. The member doesn't release the shard until this call has dropped `work`.
    ///
    /// A handle that `work` or your handler clones belongs to this guard, so its writes are rejected once the
    /// shard is [lost](Shard::loss).
    ///
    /// # Errors
    /// Returns [`Lost`] if the guard becomes invalid, even if that happens during the last poll of `work`. If
    /// the guard was already invalid before the call, `work` is never polled.
    pub async fn run<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        let _kept = self.keep();
        run_while_valid(|| !self.valid_for().is_zero(), self.lost(), self.owning(work)).await
    }

    /// Makes the handles that `work` clones belong to this guard.
    pub(super) fn owning<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        self.0.grant.owning(work)
    }

    /// Returns a value that prevents the shard's release for as long as the value exists. We need this
    /// because the member's future may be dropped while another thread is still working on the shard.
    pub(super) fn keep(&self) -> (Option<Arc<Hold>>, watch::Receiver<()>) {
        (self.0.hold.upgrade(), self.0.runs.subscribe())
    }

    async fn signalled(&self, condition: impl FnMut(&Signals) -> bool) {
        // The wait can't fail, because this guard holds a sender that keeps the channel open.
        let _ = self.0.signals.subscribe().wait_for(condition).await;
    }
}

impl Fencing for Shard {
    fn fencing_token(&self) -> FencingToken {
        self.0.token
    }

    fn issuing_cluster(&self) -> Option<ClusterId> {
        self.0.hold.upgrade()?.issuing_cluster()
    }
}

impl fmt::Debug for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shard").field("id", self.id()).field("token", &self.token()).finish_non_exhaustive()
    }
}

//! The guard that the handler of a shard gets.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use atomix_resource::fencing::{Fencing, FencingToken};
use atomix_resource::grant::{Hold, Loss, Lost, WeakHold, run_while_valid};
use atomix_resource::{Index, Joinable};
use futures_lite::future::or;
use tokio::sync::watch;

use crate::shards::layout::{ShardId, locate};
use crate::token::Token;

/// What a member tells the work on one shard.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Signals {
    /// Grants with tokens up to this one must stop. A recall can arrive before the task has seen its grant.
    pub(super) recalled: Index,
    /// Set when the guard has ended, with the reason if it was lost.
    pub(super) end: Option<Option<Loss>>,
}

/// The guard of a shard. It is valid until its handler returns or the shard is lost, and never again.
///
/// Clones are cheap, and can go to other tasks. They don't keep the shard: each ends with the handler.
#[derive(Clone)]
pub struct Shard(Arc<Inner>);

struct Inner {
    id: ShardId,
    count: Option<u32>,
    token: FencingToken,
    /// Weak, so that a clone which outlives the handler does not delay the release.
    hold: Weak<Hold>,
    /// The same hold, in the form that can wait for the loss.
    grant: WeakHold,
    signals: watch::Sender<Signals>,
    /// Each call of [`Shard::run`] has a receiver.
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

    /// Resolves when no call of [`Shard::run`] is in progress.
    pub(super) async fn runs_ended(&self) {
        self.0.runs.closed().await;
    }

    /// Returns the number or the name of the shard.
    #[must_use]
    pub fn id(&self) -> &ShardId {
        &self.0.id
    }

    /// Returns the number of all shards, if they are numbered. It does not change while this guard is valid.
    #[must_use]
    pub fn count(&self) -> Option<u32> {
        self.0.count
    }

    /// Returns whether a key [belongs](crate::shards::Layout::shard_of) to this shard.
    #[must_use]
    pub fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        locate(self.0.count, key.as_ref()).as_ref() == Some(&self.0.id)
    }

    /// Returns the fencing token. No other grant has it, and each later grant has a greater one.
    #[must_use]
    pub fn token(&self) -> Token {
        self.0.token.token.into()
    }

    /// Returns whether the handler should finish its work and return.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        let recalled = self.0.signals.borrow().recalled;
        recalled >= self.0.token.token || self.valid_for().is_zero()
    }

    /// Resolves when the handler should finish its work and return, because the shard moves or the member
    /// stops. The guard stays valid meanwhile, so the handler can still save its progress. Also resolves
    /// when the shard is lost.
    pub fn stopping(&self) -> Joinable<impl Future<Output = ()> + Send> {
        Joinable::new(or(self.signalled(|signals| signals.recalled >= self.0.token.token), self.lost()))
    }

    /// Returns how much longer no other member can get the shard, if the cluster sends nothing more. Returns
    /// zero after the guard has ended. [The lock's page](crate::lock) describes what this assumes of clocks.
    #[must_use]
    pub fn valid_for(&self) -> Duration {
        let hold = self.0.hold.upgrade().filter(|_| self.0.signals.borrow().end.is_none());
        hold.map_or(Duration::ZERO, |hold| hold.valid_for())
    }

    /// Resolves when the guard has ended: the shard is lost, or its handler has ended.
    pub fn lost(&self) -> Joinable<impl Future<Output = ()> + Send> {
        // This does not rely on the member's task, which a handler may block.
        // The box keeps the futures of handlers small.
        let lost = Box::pin(self.0.grant.clone().wait_for_loss());
        Joinable::new(or(self.signalled(|signals| signals.end.is_some()), lost))
    }

    /// Returns why the shard is lost. `None` while the guard is valid, and after an orderly end.
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        let hold = self.0.hold.upgrade();
        let end = self.0.signals.borrow().end;
        end.unwrap_or_else(|| hold?.loss())
    }

    /// Runs a future as long as the guard is valid. Use it in the tasks that a handler spawns, so that they
    /// end with the handler. The member releases the shard only after this call has dropped the future.
    ///
    /// # Errors
    /// [`Lost`] if the guard has ended, even during the last poll of `work`. If the guard had ended before
    /// the call, `work` is never polled.
    pub async fn run<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        let _kept = self.keep();
        run_while_valid(|| !self.valid_for().is_zero(), self.lost(), work).await
    }

    /// Delays the release of the shard. The future of the member may be dropped while another thread still works.
    pub(super) fn keep(&self) -> (Option<Arc<Hold>>, watch::Receiver<()>) {
        (self.0.hold.upgrade(), self.0.runs.subscribe())
    }

    async fn signalled(&self, condition: impl FnMut(&Signals) -> bool) {
        // This guard keeps a sender, so the channel stays open.
        let _ = self.0.signals.subscribe().wait_for(condition).await;
    }
}

impl Fencing for Shard {
    fn fencing_token(&self) -> FencingToken {
        self.0.token
    }
}

impl fmt::Debug for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shard").field("id", self.id()).field("token", &self.token()).finish_non_exhaustive()
    }
}

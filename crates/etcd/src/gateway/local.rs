//! Reads from this server's own copy of the store, without contacting the leader.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use atomix::permissions::{self, Permissions};
use atomix::resource::{Resource as _, ResourceId};
use atomix::{AccessToken, Index, LocalReader, LocalState};
use tokio::sync::watch;
use tokio::time::timeout;

use super::{Result, refusals};
use crate::PATH;
use crate::store::Store;

/// How long a call waits for the cluster before it times out. etcd uses the same timeout.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(7);
/// How long a serializable read waits for the local copy to include the writes that this gateway
/// acknowledged.
const OWN_WRITES_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait before retrying a read on a server that has no copy of the data.
const NO_COPY_PAUSE: Duration = Duration::from_millis(100);

/// The empty store that reads see until the resource is created.
static EMPTY: LazyLock<Store> = LazyLock::new(Store::default);

/// An immutable copy of the store at one entry number.
///
/// A view keeps its whole history in memory, even after a compaction, so you must not hold one while waiting
/// for a client.
#[derive(Clone)]
pub(super) struct View(LocalState<Store>);

impl View {
    pub(super) fn index(&self) -> Index {
        self.0.index()
    }

    pub(super) fn resource(&self) -> Option<ResourceId> {
        self.0.resource()
    }
}

impl Deref for View {
    type Target = Store;

    fn deref(&self) -> &Store {
        self.0.get().unwrap_or(&EMPTY)
    }
}

#[derive(Clone)]
pub(super) struct Local {
    reader: LocalReader,
    /// The number of the newest command that this gateway acknowledged, which the local copy should reach
    /// before it serves a serializable read.
    shown: Arc<AtomicU64>,
    /// Whether the server has caught up with the leader since it started. Until then, its copy may be as old
    /// as its last snapshot.
    has_caught_up: watch::Sender<bool>,
    /// Whether the server is working and either has a leader or is the leader.
    pub(super) has_leader: Arc<AtomicBool>,
    /// Whether the cluster was recently found to be at its own quota or out of disk space.
    pub(super) lacked_space: Arc<AtomicBool>,
}

impl Local {
    pub(super) fn new(reader: LocalReader) -> Self {
        Local {
            reader,
            shown: Arc::default(),
            has_caught_up: watch::Sender::new(false),
            has_leader: Arc::default(),
            lacked_space: Arc::default(),
        }
    }

    pub(super) fn note_shown(&self, index: Index) {
        self.shown.fetch_max(index.0, Ordering::Relaxed);
    }

    pub(super) fn note_caught_up(&self) {
        if !*self.has_caught_up.borrow() {
            self.has_caught_up.send_replace(true);
        }
    }

    /// Waits until the local copy has applied the entry at `index`, and returns a view of it.
    pub(super) async fn reach(&self, index: Index) -> Result<View> {
        loop {
            match self.reader.read_from(PATH, index).await {
                // A reserve member has no copy of the data, so wait until the leader promotes this server.
                Err(atomix::Error::Refused(_)) => tokio::time::sleep(NO_COPY_PAUSE).await,
                read => return read.map(View).map_err(|_| refusals::stopped()),
            }
        }
    }

    /// Like [`Local::reach`], but fails after `CALL_TIMEOUT`.
    pub(super) async fn at_least(&self, index: Index) -> Result<View> {
        timeout(CALL_TIMEOUT, self.reach(index)).await.map_err(|_| refusals::timed_out())?
    }

    /// Returns a view for a serializable read, without contacting other servers.
    ///
    /// As in etcd, a client sees the writes that it made through this gateway, unless the local copy lags by
    /// more than `OWN_WRITES_TIMEOUT`.
    pub(super) async fn current_view(&self) -> Result<View> {
        if !*self.has_caught_up.borrow() {
            let mut caught_up = self.has_caught_up.subscribe();
            let waited = timeout(CALL_TIMEOUT, caught_up.wait_for(|has| *has)).await.is_ok();
            waited.then_some(()).ok_or_else(refusals::no_leader)?;
        }
        let shown = self.shown.load(Ordering::Relaxed);
        if let Ok(view) = timeout(OWN_WRITES_TIMEOUT, self.reach(Index(shown))).await {
            return view;
        }
        // The server is partitioned or lagging. Serve its current copy, and reset `shown` so that later reads
        // don't wait for the same entry again.
        _ = self.shown.compare_exchange(shown, 0, Ordering::Relaxed, Ordering::Relaxed);
        self.reach(Index::ZERO).await
    }

    /// Returns `true` if this server has a copy of the cluster's data, but the store doesn't exist in it.
    pub(super) async fn lacks_store(&self) -> bool {
        self.reader.read::<Store>(PATH).await.is_ok_and(|store| store.get().is_none())
    }

    /// Looks up the name of the client that `token` belongs to in the local copy of the permissions.
    pub(super) async fn client_of(&self, token: &AccessToken) -> Option<String> {
        let rules = self.reader.read::<Permissions>(permissions::PATH).await.ok()?;
        rules.get()?.client_of(token).map(Into::into)
    }

    /// Returns `true` if the server has caught up and its copy shows that the cluster has neither ACL rules
    /// nor access tokens.
    pub(super) async fn has_no_rules(&self) -> bool {
        let has_caught_up = *self.has_caught_up.borrow();
        let rules = self.reader.read::<Permissions>(permissions::PATH).await;
        has_caught_up && rules.is_ok_and(|rules| rules.get().is_none_or(Permissions::is_idle))
    }
}

//! The server's own copy of the store.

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

/// Maximum time of a call that waits for the cluster, as in etcd.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(7);
/// Maximum wait of a local read for the writes that this gateway has acknowledged.
const OWN_WRITES_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between two reads at a server without a copy.
const NO_COPY_PAUSE: Duration = Duration::from_millis(100);

/// The store before a client has created it.
static EMPTY: LazyLock<Store> = LazyLock::new(Store::default);

/// The store after one entry of the log. It keeps its history alive, so no caller may hold it while it waits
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
    /// Highest index that an answer of this gateway has reflected.
    shown: Arc<AtomicU64>,
    /// Whether the server has caught up since its start. Before that, its copy may be as old as its snapshot.
    has_caught_up: watch::Sender<bool>,
    /// Whether the server follows a leader, or is one.
    pub(super) has_leader: Arc<AtomicBool>,
}

impl Local {
    pub(super) fn new(reader: LocalReader) -> Self {
        Local {
            reader,
            shown: Arc::default(),
            has_caught_up: watch::Sender::new(false),
            has_leader: Arc::default(),
        }
    }

    pub(super) fn note_shown(&self, index: Index) {
        self.shown.fetch_max(index.0, Ordering::Relaxed);
    }

    pub(super) fn note_caught_up(&self, index: Index) {
        if !*self.has_caught_up.borrow() {
            self.note_shown(index);
            self.has_caught_up.send_replace(true);
        }
    }

    /// Waits for a copy that contains the entry `index`.
    pub(super) async fn reach(&self, index: Index) -> Result<View> {
        loop {
            match self.reader.read_from(PATH, index).await {
                // The server has no copy until the leader makes it a standby again.
                Err(atomix::Error::Refused(_)) => tokio::time::sleep(NO_COPY_PAUSE).await,
                read => return read.map(View).map_err(|_| refusals::stopped()),
            }
        }
    }

    /// As [`Local::reach`], within the time of a call.
    pub(super) async fn at_least(&self, index: Index) -> Result<View> {
        timeout(CALL_TIMEOUT, self.reach(index)).await.map_err(|_| refusals::timed_out())?
    }

    /// Returns the current copy, without a majority. As in etcd, a client sees its writes through this
    /// gateway.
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
        // The server is cut off. Later reads need not wait for the same entry again.
        _ = self.shown.compare_exchange(shown, 0, Ordering::Relaxed, Ordering::Relaxed);
        self.reach(Index::ZERO).await
    }

    /// Returns whether this server has a copy of the data, and the store is not in it.
    pub(super) async fn lacks_store(&self) -> bool {
        self.reader.read::<Store>(PATH).await.is_ok_and(|store| store.get().is_none())
    }

    /// Returns the name of the client that a token stands for in this copy.
    pub(super) async fn client_of(&self, token: &AccessToken) -> Option<String> {
        let rules = self.reader.read::<Permissions>(permissions::PATH).await.ok()?;
        rules.get()?.client_of(token).map(Into::into)
    }

    /// Returns whether the cluster is known to have neither rules nor tokens.
    pub(super) async fn has_no_rules(&self) -> bool {
        let has_caught_up = *self.has_caught_up.borrow();
        let rules = self.reader.read::<Permissions>(permissions::PATH).await;
        has_caught_up && rules.is_ok_and(|rules| rules.get().is_none_or(Permissions::is_idle))
    }
}

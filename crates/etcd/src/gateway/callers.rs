//! Manages the Atomix clients through which the gateway acts for its callers.
//!
//! A *caller* is an identity: a client certificate, a login, or anonymous access. All connections with the
//! same identity share one `Caller`. Its sessions have only that identity's permissions, never the gateway's.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use atomix::guests::{Guest, OnDemand, Pool, Reception};
use atomix::overview::Introduction;
use atomix::resource::{Apply, Call, Handle, Operation, ResourceHandle};
use atomix::{
    AccessToken, Address, Atomix, AtomixBuilder, ClientState, Consistency, Error, Index, NotDone,
    ResourceError,
};
use atomix_http::Peer;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::local::{CALL_TIMEOUT, Local, View};
use super::{Result, refusals};
use crate::store::Store;
use crate::store::op::Barrier;
use crate::{COMMAND_BYTES, PATH};

/// The maximum number of callers with distinct certificates or logins. Each caller uses two sessions.
const MAX_CALLERS: usize = 1_024;
/// How long the result of checking a caller's read permission is cached.
const READ_PERMISSION_TTL: Duration = Duration::from_secs(1);

pub(crate) struct StoreHandle(pub(crate) Handle<Store>);

impl ResourceHandle for StoreHandle {
    type State = Store;

    fn from_handle(handle: Handle<Store>) -> Self {
        StoreHandle(handle)
    }
}

pub(super) struct Callers {
    /// The `Caller` through which the gateway sends its own requests, using the server's permissions.
    pub(super) own: Caller,
    reception: Reception,
    local: Local,
    pool: Pool<Caller>,
}

impl Callers {
    pub(super) fn new(
        reception: Reception,
        (builder, servers): (AtomixBuilder, Vec<Address>),
        local: Local,
    ) -> Self {
        // Don't report the server's process as the owner of these sessions, because etcd clients cause some
        // of their traffic, such as health probes and the read after each burst of writes.
        let builder = builder.on_behalf_of(&Introduction::default());
        Callers {
            own: Caller::new(builder, servers, local.clone(), false),
            reception,
            local,
            pool: Pool::new(MAX_CALLERS, CALL_TIMEOUT),
        }
    }

    /// Returns the caller for a request, creating it if necessary. As elsewhere in the cluster, a token takes
    /// precedence over a certificate.
    pub(super) async fn of(&self, peer: &Peer, token: Option<AccessToken>) -> Result<Arc<Caller>> {
        let guest = match (token, &peer.certificate) {
            (Some(token), _) => Guest::Token(token),
            (None, Some(name)) => Guest::Certificate(name.to_string()),
            (None, None) if self.reception.tls().is_some() => return Err(refusals::no_certificate()),
            (None, None) => Guest::Anonymous,
        };
        if let Some(known) = self.pool.find(&guest) {
            return Ok(known);
        }
        // Validate the token before adding the caller to the pool. Validation may have to wait for the
        // cluster, and the pool admits only a limited number of callers at a time, so invalid tokens would
        // otherwise delay other callers.
        if let Guest::Token(token) = &guest
            && self.client_of(token).await?.is_none()
        {
            return Err(refusals::invalid_token());
        }
        // Create the store if it doesn't exist yet, because a read-only caller can't. Errors are ignored
        // here, since the caller's own request will report the problem.
        if self.local.lacks_store().await {
            _ = self.own.latest().await;
        }
        let admit = async {
            let builder = self.reception.builder(&guest).map_err(refusals::of_client)?;
            Ok(Caller::new(builder, self.reception.servers(), self.local.clone(), guest == Guest::Anonymous))
        };
        self.pool
            .get(&guest, async { admit.await.map_err(refusals::OfPool) })
            .await
            .map_err(|refusal| refusal.0)
    }

    /// Returns the name of the client that `token` belongs to, or `None` if the token is unknown.
    pub(super) async fn client_of(&self, token: &AccessToken) -> Result<Option<String>> {
        if let Some(name) = self.local.client_of(token).await {
            return Ok(Some(name));
        }
        // This server's copy may not have the token yet, so catch up with the leader and check again.
        self.own.latest().await?;
        Ok(self.local.client_of(token).await)
    }

    pub(super) fn close_idle(&self) {
        self.pool.sweep();
    }
}

pub(super) struct Caller {
    writer: Link,
    /// Sends reads to the `serve_reads` task. Reads use a separate session, because a query has to wait for
    /// all earlier commands in its session.
    reads: mpsc::UnboundedSender<oneshot::Sender<Result<View>>>,
    local: Local,
    is_anonymous: bool,
    verdict: CachedReadPermission,
}

/// The result of the last check of a caller's read permission, and when it was made.
type CachedReadPermission = Arc<Mutex<Option<(Result<()>, Instant)>>>;

impl Caller {
    fn new(builder: AtomixBuilder, servers: Vec<Address>, local: Local, is_anonymous: bool) -> Self {
        let builder = builder.end_with_session().label("etcd gateway").command_bytes(COMMAND_BYTES);
        let builder = builder.connect_timeout(CALL_TIMEOUT).operation_timeout(CALL_TIMEOUT);
        let (reads, waiting) = mpsc::unbounded_channel();
        let verdict = CachedReadPermission::default();
        let reader = Link::new(builder.clone(), servers.clone(), &local);
        tokio::spawn(serve_reads(reader, local.clone(), verdict.clone(), waiting));
        Caller { writer: Link::new(builder, servers, &local), reads, local, is_anonymous, verdict }
    }

    /// Sends a command to the store, and returns its entry number and response.
    ///
    /// A leader change only delays the command, because the session resends it and the cluster applies it
    /// exactly once.
    pub(super) async fn command<O: Operation>(&self, command: &O) -> Result<(Index, O::Reply)>
    where
        Store: Apply<O>,
    {
        let done = self.writer.call(|store| store.command(command)).await;
        done.inspect(|(index, _)| self.local.note_shown(*index))
    }

    /// Returns a view for a linearizable read. It includes every write that completed before this call.
    pub(super) async fn latest(&self) -> Result<View> {
        let (answer, answered) = oneshot::channel();
        self.reads.send(answer).map_err(|_| refusals::stopped())?;
        let answered = timeout(CALL_TIMEOUT, answered).await.map_err(|_| refusals::timed_out())?;
        answered.map_err(|_| refusals::stopped())?
    }

    /// Checks the caller's read permission, and returns a view for a serializable read. This doesn't require
    /// a quorum once the permission is cached.
    pub(super) async fn current_view(&self) -> Result<View> {
        self.admit().await?;
        self.local.current_view().await
    }

    /// Checks that the caller has read permission, which the gateway must do itself because local reads never
    /// reach the leader.
    ///
    /// The result is cached briefly. While the cluster doesn't respond, the last result remains in effect.
    pub(super) async fn admit(&self) -> Result<()> {
        let last = self.verdict.lock().clone();
        let is_cut_off = !self.local.has_leader.load(Ordering::Relaxed);
        if let Some((verdict, _)) =
            last.as_ref().filter(|(_, at)| is_cut_off || at.elapsed() < READ_PERMISSION_TTL)
        {
            return verdict.clone();
        }
        if self.is_anonymous && self.local.has_no_rules().await {
            *self.verdict.lock() = Some((Ok(()), Instant::now()));
            return Ok(());
        }
        // A linearizable read updates the cached result as a side effect, even if it finishes after this
        // timeout.
        let read =
            timeout(if last.is_some() { 2 * READ_PERMISSION_TTL } else { CALL_TIMEOUT }, self.latest()).await;
        match &*self.verdict.lock() {
            Some((verdict, _)) => verdict.clone(),
            None => read.unwrap_or_else(|_| Err(refusals::timed_out())).map(drop),
        }
    }
}

/// Serves a caller's linearizable reads, with one `Barrier` query for all reads that are waiting.
///
/// A read that arrives while a query is in flight has to wait for the next query (K1).
async fn serve_reads(
    link: Link,
    local: Local,
    verdict: CachedReadPermission,
    mut waiting: mpsc::UnboundedReceiver<oneshot::Sender<Result<View>>>,
) {
    let mut batch = Vec::new();
    while waiting.recv_many(&mut batch, usize::MAX).await > 0 {
        let answer = link.call(|store| store.query(&Barrier {}, Consistency::Linearizable)).await;
        if answer.as_ref().err().is_none_or(refusals::is_denial) {
            *verdict.lock() = Some((answer.clone().map(drop), Instant::now()));
        }
        let view = match answer {
            Ok((index, ())) => local.at_least(index).await,
            Err(failure) => Err(failure),
        };
        for answer in batch.drain(..) {
            _ = answer.send(view.clone());
        }
    }
}

/// An Atomix client that has the store open. It connects on first use, and reconnects after its session ends.
///
/// The client doesn't use automatic session recovery, because only a new connection reports that the caller
/// lost its permissions.
struct Link {
    builder: AtomixBuilder,
    servers: Vec<Address>,
    open: OnDemand<Open>,
    lacked_space: Arc<AtomicBool>,
}

struct Open {
    store: Handle<Store>,
    states: tokio::sync::watch::Receiver<ClientState>,
    _client: Atomix,
}

impl Link {
    fn new(builder: AtomixBuilder, servers: Vec<Address>, local: &Local) -> Self {
        let open = OnDemand::new(|open: &Open| *open.states.borrow() == ClientState::Ended);
        Link { builder, servers, open, lacked_space: local.lacked_space.clone() }
    }

    /// Performs an operation on the store, connecting first if necessary.
    async fn call<T: serde::de::DeserializeOwned>(
        &self,
        call: impl Fn(&Handle<Store>) -> Call<T>,
    ) -> Result<(Index, T)> {
        let mut may_repeat = true;
        loop {
            let open = match self.open.present() {
                Some(open) => open,
                None => timeout(CALL_TIMEOUT, Box::pin(self.connect()))
                    .await
                    .map_err(|_| refusals::timed_out())??,
            };
            match call(&open.store).await {
                // The operation had no effect and this handle is no longer usable, so retry once with a new
                // client.
                Err(
                    ResourceError::Deleted
                    | ResourceError::NotOpen
                    | ResourceError::NotDone(NotDone::SessionEnded),
                ) if std::mem::take(&mut may_repeat) => {
                    self.open.discard(&open);
                }
                Err(error @ ResourceError::NotDone(NotDone::Full | NotDone::OverQuota)) => {
                    self.lacked_space.store(true, Ordering::Relaxed);
                    return Err(refusals::of_client(error.into()));
                }
                outcome => return outcome.map_err(|error| refusals::of_client(error.into())),
            }
        }
    }

    async fn connect(&self) -> Result<Arc<Open>> {
        let opening = async {
            let client = self.builder.clone().connect(self.servers.clone()).await?;
            let StoreHandle(store) = client.get(PATH).await?;
            Ok::<_, Error>(Open { store, states: client.states(), _client: client })
        };
        let opening = async { opening.await.map_err(|error| refusals::OfPool(refusals::of_client(error))) };
        self.open.get(CALL_TIMEOUT, opening).await.map_err(|refusal| refusal.0)
    }
}

//! Callers and their clients. Each has the rights of its certificate, and never those of the gateway.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use atomix::guests::{Guest, Reception};
use atomix::overview::Introduction;
use atomix::resource::{Apply, Call, Handle, Operation, ResourceHandle};
use atomix::{
    Address, Atomix, AtomixBuilder, ClientState, Consistency, Error, Index, NotDone, ResourceError,
};
use atomix_http::Peer;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::local::{CALL_TIME, Local, View};
use super::{Result, refusals};
use crate::store::Store;
use crate::store::op::Barrier;
use crate::{COMMAND_BYTES, PATH};

/// Most callers with different certificates. Each has two sessions.
const CALLERS: usize = 1_024;
/// Time without a call after which a caller's sessions close.
const IDLE: Duration = Duration::from_secs(60);
/// Time for which the verdict about a caller's right to read counts.
const VERDICT: Duration = Duration::from_secs(1);

pub(crate) struct StoreHandle(pub(crate) Handle<Store>);

impl ResourceHandle for StoreHandle {
    type State = Store;

    fn from_handle(handle: Handle<Store>) -> Self {
        StoreHandle(handle)
    }
}

pub(super) struct Callers {
    /// The gateway itself, with the rights of its server.
    pub(super) own: Caller,
    reception: Reception,
    local: Local,
    /// By the name in the certificate.
    known: Mutex<HashMap<Option<Arc<str>>, Known>>,
}

/// A caller, with the time of its last call.
type Known = (Arc<Caller>, Instant);

impl Callers {
    pub(super) fn new(
        reception: Reception,
        (builder, servers): (AtomixBuilder, Vec<Address>),
        local: Local,
    ) -> Self {
        // The gateway's own sessions also carry its callers' probes, and the reads that their writes cause.
        let builder = builder.on_behalf_of(&Introduction::default());
        Callers {
            own: Caller::new(builder, servers, local.clone(), false),
            reception,
            local,
            known: Mutex::default(),
        }
    }

    pub(super) fn of(&self, peer: &Peer) -> Result<Arc<Caller>> {
        let mut known = self.known.lock();
        if let Some((caller, used)) = known.get_mut(&peer.certificate) {
            *used = Instant::now();
            return Ok(caller.clone());
        }
        let guest = match &peer.certificate {
            Some(name) => Guest::Certificate(name.to_string()),
            None if peer.is_https => return Err(refusals::no_certificate()),
            None => Guest::Anonymous,
        };
        if known.len() >= CALLERS {
            return Err(refusals::too_many_requests());
        }
        let builder = self.reception.builder(&guest).map_err(refusals::of_client)?;
        let caller =
            Arc::new(Caller::new(builder, self.reception.servers(), self.local.clone(), !peer.is_https));
        known.insert(peer.certificate.clone(), (caller.clone(), Instant::now()));
        Ok(caller)
    }

    pub(super) fn close_idle(&self) {
        self.known.lock().retain(|_, (caller, used)| Arc::strong_count(caller) > 1 || used.elapsed() < IDLE);
    }
}

pub(super) struct Caller {
    writer: Link,
    /// Reads have a session of their own, because a query waits for the earlier commands of its session.
    reads: mpsc::UnboundedSender<oneshot::Sender<Result<View>>>,
    local: Local,
    is_anonymous: bool,
    verdict: Verdict,
}

/// Whether a caller may read, and when that was last examined.
type Verdict = Arc<Mutex<Option<(Result<()>, Instant)>>>;

impl Caller {
    fn new(builder: AtomixBuilder, servers: Vec<Address>, local: Local, is_anonymous: bool) -> Self {
        let builder = builder.label("etcd gateway").command_bytes(COMMAND_BYTES);
        let builder = builder.connect_timeout(CALL_TIME).operation_timeout(CALL_TIME);
        let (reads, waiting) = mpsc::unbounded_channel();
        let verdict = Verdict::default();
        let reader = Link::new(builder.clone(), servers.clone());
        tokio::spawn(serve_reads(reader, local.clone(), verdict.clone(), waiting));
        Caller { writer: Link::new(builder, servers), reads, local, is_anonymous, verdict }
    }

    /// Sends a command. A change of leader is only a pause, because the session repeats it exactly once.
    pub(super) async fn command<O: Operation>(&self, command: &O) -> Result<(Index, O::Reply)>
    where
        Store: Apply<O>,
    {
        let (index, reply) = self.writer.call(|store| store.command(command)).await?;
        self.local.note_shown(index);
        Ok((index, reply))
    }

    /// Returns a copy that contains each write that was complete before this call.
    pub(super) async fn latest(&self) -> Result<View> {
        let (answer, answered) = oneshot::channel();
        self.reads.send(answer).map_err(|_| refusals::stopped())?;
        let answered = timeout(CALL_TIME, answered).await.map_err(|_| refusals::timed_out())?;
        answered.map_err(|_| refusals::stopped())?
    }

    /// Returns the server's copy, also without a majority.
    pub(super) async fn present(&self) -> Result<View> {
        self.admit().await?;
        self.local.present().await
    }

    /// Checks the right to read, which the cluster can't do for local reads. While it does not answer, the
    /// last verdict stays.
    pub(super) async fn admit(&self) -> Result<()> {
        let last = self.verdict.lock().clone();
        let is_cut_off = !self.local.has_leader.load(Ordering::Relaxed);
        if let Some((verdict, _)) = last.as_ref().filter(|(_, at)| is_cut_off || at.elapsed() < VERDICT) {
            return verdict.clone();
        }
        if self.is_anonymous && self.local.has_no_rules().await {
            *self.verdict.lock() = Some((Ok(()), Instant::now()));
            return Ok(());
        }
        // The read leaves its verdict, also if it ends after this wait.
        let read = timeout(if last.is_some() { 2 * VERDICT } else { CALL_TIME }, self.latest()).await;
        match &*self.verdict.lock() {
            Some((verdict, _)) => verdict.clone(),
            None => read.unwrap_or_else(|_| Err(refusals::timed_out())).map(drop),
        }
    }
}

/// Answers all reads that wait with one query. A read that arrives later needs the next one.
async fn serve_reads(
    link: Link,
    local: Local,
    verdict: Verdict,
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

/// A client that has the store open. It connects when it is first used, and again after it has ended.
///
/// It does not recover by itself, because only a new connection reports that its caller has lost its rights.
struct Link {
    builder: AtomixBuilder,
    servers: Vec<Address>,
    open: Mutex<Option<Arc<Open>>>,
    connecting: tokio::sync::Mutex<()>,
}

struct Open {
    store: Handle<Store>,
    states: tokio::sync::watch::Receiver<ClientState>,
    _client: Atomix,
}

impl Link {
    fn new(builder: AtomixBuilder, servers: Vec<Address>) -> Self {
        Link { builder, servers, open: Mutex::default(), connecting: tokio::sync::Mutex::default() }
    }

    async fn call<T: serde::de::DeserializeOwned>(
        &self,
        call: impl Fn(&Handle<Store>) -> Call<T>,
    ) -> Result<(Index, T)> {
        let mut may_repeat = true;
        loop {
            let open = match self.usable() {
                Some(open) => open,
                None => timeout(CALL_TIME, Box::pin(self.connect()))
                    .await
                    .map_err(|_| refusals::timed_out())??,
            };
            match call(&open.store).await {
                // Nothing was done, and this handle can't do anything any more.
                Err(
                    ResourceError::Deleted
                    | ResourceError::NotOpen
                    | ResourceError::NotDone(NotDone::SessionEnded),
                ) if std::mem::take(&mut may_repeat) => {
                    self.open.lock().take_if(|kept| Arc::ptr_eq(kept, &open));
                }
                outcome => return outcome.map_err(|error| refusals::of_client(error.into())),
            }
        }
    }

    fn usable(&self) -> Option<Arc<Open>> {
        self.open.lock().clone().filter(|open| *open.states.borrow() != ClientState::Ended)
    }

    async fn connect(&self) -> Result<Arc<Open>> {
        let _turn = self.connecting.lock().await;
        if let Some(open) = self.usable() {
            return Ok(open);
        }
        let opening = async {
            let client = self.builder.clone().connect(self.servers.clone()).await?;
            let StoreHandle(store) = client.get(PATH).await?;
            Ok::<_, Error>(Open { store, states: client.states(), _client: client })
        };
        let open = Arc::new(opening.await.map_err(refusals::of_client)?);
        *self.open.lock() = Some(open.clone());
        Ok(open)
    }
}

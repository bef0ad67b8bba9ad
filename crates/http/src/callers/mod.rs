//! Authenticates callers and manages the Atomix clients that act for them.
//!
//! A *caller* is identified by its access token or certificate, and all anonymous requests count as one
//! caller. The gateway *admits* a caller once a server accepts its credentials. The caller's requests then
//! normally share one client. See `Caller::client` and `Caller::holding_client` for the exceptions.

mod admission;
mod bare;
mod cache;
mod client;
mod source;
mod sources;

use std::net::SocketAddr;
use std::sync::{Arc, Once, OnceLock, Weak};
use std::time::Duration;

use atomix::doctor::Doctor;
use atomix::guests::{Guest, OnDemand, Pool, PoolError};
use atomix::overview::GATEWAY_LABEL;
use atomix::resource::idempotency::{Keyable, KeyedRequest};
use atomix::{AtomixBuilder, Transport};
use axum::extract::FromRequestParts;
use axum::http::HeaderValue;
use axum::http::request::Parts;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use self::admission::Verdict;
pub(crate) use self::bare::Bare;
pub(crate) use self::client::{Client, Plain};
pub(crate) use self::source::Source;
use self::sources::Sources;
use crate::Limits;
use crate::gateway::Shared;
use crate::operators::Survey;
use crate::problem::{Code, Problem, Result};
use crate::request::long_requests::Share;

/// How long the gateway trusts a check of a caller's credentials if the caller has no connected client.
const ADMISSION: Duration = Duration::from_secs(2);
/// How long an audited operation waits to connect a client that reports the request's address. After this
/// time, the operation uses the caller's shared client instead.
const OWN_CLIENT_TIMEOUT: Duration = Duration::from_secs(2);
/// The labels of the gateway's clients in the session list, other than `GATEWAY_LABEL`.
const OPERATOR_LABEL: &str = "HTTP gateway (operator actions)";
const DASHBOARD_LABEL: &str = "HTTP dashboard";
/// How often idle callers and handles are cleaned up.
const SWEEP: Duration = Duration::from_secs(1);

/// The callers whose credentials the cluster accepted.
pub(crate) struct Callers {
    pool: Pool<CallerState>,
    sweeper: Once,
    cluster: Mutex<Option<HeaderValue>>,
    spare_handles: Arc<Semaphore>,
}

impl Callers {
    pub(crate) fn new(limits: &Limits) -> Self {
        let pool = Pool::new(limits.callers, limits.operation_time);
        let spare_handles = Arc::new(Semaphore::new(cache::SPARE_HANDLES));
        Callers { pool, sweeper: Once::new(), cluster: Mutex::default(), spare_handles }
    }

    /// Returns the ID of the cluster that a caller's client last connected to. A client never moves to
    /// another cluster, but the gateway replaces a client whose cluster is gone.
    pub(crate) fn cluster(&self) -> Option<HeaderValue> {
        self.cluster.lock().clone()
    }
}

struct CallerState {
    guest: Guest,
    transport: Arc<dyn Transport>,
    /// The time when the servers were last asked to check the caller's credentials.
    admitted: Mutex<Instant>,
    client: OnDemand<Client>,
    holding_client: OnDemand<Client>,
    dashboard_client: OnDemand<Client>,
    /// The dedicated clients that replace `client`.
    sources: Sources,
    /// The dedicated clients that replace `holding_client`.
    holding_sources: Sources,
    /// The clients for audited operations.
    operators: Sources,
    survey: OnceLock<Survey>,
}

/// The authenticated sender of an HTTP request. The cluster still checks the caller's permissions for each
/// operation.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) shared: Arc<Shared>,
    pub(crate) address: Option<SocketAddr>,
    source: Source,
    /// Whether the request says that it comes from the dashboard.
    is_dashboard: bool,
    /// Set if the request is a write with an idempotency key.
    pub(crate) keyed: Option<KeyedRequest>,
    /// Set if the request must not wait, because this share of the server's request limit is used up.
    pub(crate) full_share: Option<Arc<Share>>,
    known: Arc<CallerState>,
}

impl Caller {
    /// Admits a caller, or rejects it if it has no permissions at all.
    ///
    /// Admission doesn't need a leader, so an operator can still read the status of a cluster that has none.
    pub(crate) async fn admit(
        shared: Arc<Shared>,
        guest: Guest,
        address: Option<SocketAddr>,
        source: Source,
        is_dashboard: bool,
    ) -> Result<Self> {
        shared.callers.sweeper.call_once(|| drop(tokio::spawn(sweep(Arc::downgrade(&shared)))));
        let known = shared.callers.pool.get(&guest, CallerState::admit(&shared, &guest)).await;
        let known = known.map_err(|Refusal(problem)| problem)?;
        // If no server responds, keep trusting the credentials that were accepted earlier. This is safe
        // because the servers still check each of the caller's operations.
        if known.needs_admission(&source)
            && let Verdict::Rejected(problem) =
                admission::check(&guest, &known.transport, shared.reception.servers()).await
        {
            shared.callers.pool.remove(&guest);
            return Err(problem);
        }
        Ok(Caller { shared, address, source, is_dashboard, keyed: None, full_share: None, known })
    }

    /// Fails if the server has no capacity for this request to wait.
    pub(crate) fn check_may_wait(&self) -> Result<()> {
        self.full_share.as_ref().map_or(Ok(()), |share| Err(share.refuse()))
    }

    /// Returns a key that identifies the caller's token or certificate. The key contains the token, so you
    /// must not log it.
    pub(crate) fn identity(&self) -> String {
        self.known.guest.identity()
    }

    /// Returns a transport with the caller's credentials, for requests to individual servers.
    pub(crate) fn transport(&self) -> Arc<dyn Transport> {
        self.known.transport.clone()
    }

    /// Returns the `Survey` that polls each server for its status with this caller's credentials.
    pub(crate) fn survey(&self) -> &Survey {
        self.known.survey.get_or_init(|| Survey::new(self.transport(), self.shared.reception.servers()))
    }

    /// Returns a builder for an additional client with the caller's credentials.
    pub(crate) fn builder(&self) -> Result<AtomixBuilder> {
        let time = self.shared.limits.operation_time;
        Ok(self.shared.reception.builder(&self.known.guest)?.connect_timeout(time).operation_timeout(time))
    }

    /// Returns a `Doctor` that checks the cluster with the caller's permissions. The doctor reuses the
    /// caller's session if one is connected, because opening another session would write to the log.
    pub(crate) fn doctor(&self) -> Result<Doctor> {
        let doctor = self.shared.reception.doctor(&self.known.guest)?;
        let own = self.known.sources.present(&self.source);
        let shared = if self.is_dashboard { &self.known.dashboard_client } else { &self.known.client };
        Ok(match own.or_else(|| shared.present()).filter(|client| client.is_connected()) {
            Some(client) => doctor.sharing(client.atomix.clone()),
            None => doctor,
        })
    }

    /// Returns the client to use for this request, opening a new session if necessary. This is the caller's
    /// shared client unless the request's process or address has a dedicated one.
    ///
    /// The dashboard has a separate client, so that operators can tell its session from those of applications.
    pub(crate) async fn client(&self) -> Result<Arc<Client>> {
        if self.is_dashboard {
            return self.connected(&self.known.dashboard_client, &Source::default(), DASHBOARD_LABEL).await;
        }
        let sources = &self.known.sources;
        if self.source.is_process() {
            self.count(sources, &self.source);
        }
        if !(self.source.is_process() && sources.has_slot(&self.source))
            && let Some(address) = self.source.address()
        {
            self.count(sources, &address);
        }
        match sources.present(&self.source) {
            Some(own) => Ok(own),
            None => self.connected(&self.known.client, &Source::default(), GATEWAY_LABEL).await,
        }
    }

    /// Returns whether the cluster accepts the numbers of writes. This prefers an existing client, because
    /// [`Caller::client`] would count the request twice.
    pub(crate) async fn accepts_numbers(&self) -> Result<bool> {
        match self.known.sources.present(&self.source).or_else(|| self.known.client.present()) {
            Some(client) => client.accepts_numbers().await,
            None => self.client().await?.accepts_numbers().await,
        }
    }

    /// Counts a request, and connects a dedicated client in the background if `source` has become busy.
    /// Requests use the shared client in the meantime, or if connecting fails.
    fn count(&self, sources: &Sources, source: &Source) {
        if let Some(place) = sources.count(source).filter(|place| place.present().is_none()) {
            let (caller, source) = (self.clone(), source.clone());
            tokio::spawn(async move { caller.connected(&place, &source, GATEWAY_LABEL).await.is_ok() });
        }
    }

    /// Returns a client for an operation that appears in the audit log. If possible, the client carries no
    /// other requests and reports the request's source address, so that the log shows where the operation
    /// came from, and an operator can end any session of an application.
    pub(crate) async fn audited_client(&self) -> Result<Arc<Client>> {
        let source = self.source.address().unwrap_or_default();
        let place = self.known.operators.reserve(&source).unwrap_or_else(sources::new_client);
        match timeout(OWN_CLIENT_TIMEOUT, self.connected(&place, &source, OPERATOR_LABEL)).await {
            Ok(Ok(own)) => Ok(own),
            // Fall back to the shared client, because an operator must be able to act even if the cluster
            // accepts no more connections or sessions.
            _ => self.client().await,
        }
    }

    /// Returns the client for requests in delegated sessions. It is separate from the shared client so that
    /// the caller's other requests can't delay a renewal. A busy process gets a dedicated one.
    pub(crate) async fn holding_client(&self) -> Result<Arc<Client>> {
        if self.source.is_process() {
            self.count(&self.known.holding_sources, &self.source);
        }
        match self.known.holding_sources.present(&self.source).filter(|own| own.is_connected()) {
            Some(own) => Ok(own),
            None => self.connected(&self.known.holding_client, &Source::default(), GATEWAY_LABEL).await,
        }
    }

    async fn connected(&self, place: &OnDemand<Client>, source: &Source, label: &str) -> Result<Arc<Client>> {
        if let Some(client) = place.present() {
            return Ok(client);
        }
        let connect = async {
            let reported = source.introduction(label);
            let builder = self.builder()?.on_behalf_of(&reported).label(reported.label.as_str());
            let atomix = builder.connect(self.shared.reception.servers()).await;
            let atomix = atomix.map_err(|error| Problem::from(error).of_read())?;
            if let Some(cluster) = atomix.session().await.ok().and_then(|session| session.cluster()) {
                *self.shared.callers.cluster.lock() = HeaderValue::try_from(cluster.to_string()).ok();
            }
            Ok(Client::new(atomix, self.shared.callers.spare_handles.clone()))
        };
        place.get(self.shared.limits.operation_time, connect).await.map_err(|Refusal(problem)| problem)
    }

    /// Like [`Client::create`], but attaches the request's idempotency key to the write in `call`.
    pub(crate) async fn create<H: Plain + Keyable, T, F>(
        &self,
        path: &str,
        call: impl Fn(H) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        self.client().await?.create(path, |handle| call(self.with_key(handle))).await
    }

    /// Like [`Client::find`], but attaches the request's idempotency key to the write in `call`.
    pub(crate) async fn find<H: Plain + Keyable, T, F>(
        &self,
        path: &str,
        call: impl Fn(H) -> F,
    ) -> Result<Option<T>>
    where
        F: Future<Output = Result<T>>,
    {
        self.client().await?.find(path, |handle| call(self.with_key(handle))).await
    }

    /// Like [`Caller::create`] if `may_create` is set, and otherwise like [`Caller::find`].
    ///
    /// A write whose condition can't hold in a new resource must not create one, or else a late write would
    /// bring back a resource that was deleted.
    pub(crate) async fn create_if<H: Plain + Keyable, T, F>(
        &self,
        may_create: bool,
        path: &str,
        call: impl Fn(H) -> F,
    ) -> Result<Option<T>>
    where
        F: Future<Output = Result<T>>,
    {
        let client = self.client().await?;
        let open = || async { Ok(client.atomix.get::<H>(path).await?) };
        client.call_if(may_create, path, open, |handle| call(self.with_key(handle))).await
    }

    pub(crate) fn with_key<H: Keyable>(&self, handle: H) -> H {
        self.keyed.as_ref().map(|request| handle.keyed(request)).unwrap_or(handle)
    }
}

/// A wrapper for `Problem` that can be converted from a `PoolError`, as the pool's methods require.
struct Refusal(Problem);

impl From<Problem> for Refusal {
    fn from(problem: Problem) -> Self {
        Refusal(problem)
    }
}

impl From<PoolError> for Refusal {
    fn from(error: PoolError) -> Self {
        Refusal(match error {
            PoolError::Full(max) => Problem::new(
                Code::Limit,
                format!(
                    "this server has reached its limit of {max} distinct client credentials: try another \
                     server"
                ),
            ),
            PoolError::Crowded => Problem::new(
                Code::Unavailable,
                "too many new clients are waiting to connect to the cluster: retry shortly",
            ),
            PoolError::Connecting => Problem::new(
                Code::Unavailable,
                "the gateway couldn't connect to the cluster's leader in time: retry shortly",
            ),
        })
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let caller = parts.extensions.get().cloned();
        caller.ok_or_else(|| {
            Problem::new(
                Code::Forbidden,
                "the request was rejected because it bypassed the gateway's authentication",
            )
        })
    }
}

impl CallerState {
    async fn admit(shared: &Shared, guest: &Guest) -> Result<Self, Refusal> {
        let transport = shared.reception.transport(guest);
        let transport = transport.map_err(|error| Problem::new(Code::Unauthenticated, error))?;
        match admission::check(guest, &transport, shared.reception.servers()).await {
            Verdict::Accepted => {}
            Verdict::Rejected(problem) | Verdict::Unanswered(problem) => return Err(problem.into()),
        }
        Ok(CallerState {
            guest: guest.clone(),
            transport,
            admitted: Mutex::new(Instant::now()),
            client: OnDemand::new(Client::has_ended),
            holding_client: OnDemand::new(Client::has_ended),
            dashboard_client: OnDemand::new(Client::has_ended),
            sources: Sources::default(),
            holding_sources: Sources::default(),
            operators: Sources::default(),
            survey: OnceLock::new(),
        })
    }

    /// Returns `true` if this request must check the caller's credentials again. Concurrent requests proceed
    /// without waiting for that check.
    fn needs_admission(&self, source: &Source) -> bool {
        // The cluster disconnects a client that loses its last permission. If one of the caller's clients is
        // still connected, the caller must therefore still have access.
        let shared = [&self.client, &self.holding_client, &self.dashboard_client]
            .into_iter()
            .filter_map(OnDemand::present);
        let is_connected = shared
            .chain(
                [&self.sources, &self.holding_sources, &self.operators]
                    .into_iter()
                    .filter_map(|own| own.present(source)),
            )
            .any(|client| client.is_connected());
        let mut admitted = self.admitted.lock();
        let is_due = !is_connected && admitted.elapsed() >= ADMISSION;
        if is_due {
            *admitted = Instant::now();
        }
        is_due
    }
}

/// Periodically closes idle handles and sessions, until the gateway is dropped.
async fn sweep(gateway: Weak<Shared>) {
    loop {
        sleep(SWEEP).await;
        let Some(shared) = gateway.upgrade() else { return };
        for known in shared.callers.pool.sweep() {
            let own = [&known.sources, &known.holding_sources, &known.operators].map(Sources::sweep).concat();
            let places = own.iter().map(|place| &**place).chain([&known.client, &known.dashboard_client]);
            places.filter_map(OnDemand::present).for_each(|client| client.close_idle());
        }
    }
}

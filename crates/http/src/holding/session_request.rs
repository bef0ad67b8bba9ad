//! Opens sessions, and dispatches each request to the code for delegated or bound sessions.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use atomix::coordination::legacy::lock::LockState;
use atomix::host::System;
use atomix::overview::Introduction;
use atomix::resource::delegation;
use atomix::{Atomix, Host, ResourceError, Session};
use axum::extract::FromRequestParts;
use axum::http::HeaderName;
use axum::http::request::Parts;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use utoipa::IntoParams;

use super::grant::{Ending, Grant, Kind, Renewal, Wanted};
use super::rejection::Rejection;
use super::session_permits::{Account, MAX_OPENINGS, SessionPermit, SessionPermits};
use super::{delegated, legacy, refusals};
use crate::Limits;
use crate::callers::Caller;
use crate::problem::{Code, Problem, Result};
use crate::request::single;

const SESSION: HeaderName = HeaderName::from_static("atomix-session");
/// The number of hexadecimal digits in a session ID.
const ID_DIGITS: usize = 48;
/// The ratio between a session's timeout in the cluster and the TTL that the caller requested.
///
/// A client sends a keep-alive after a third of its timeout, and deducts a tenth for clock drift. With this
/// factor, a bound session's remaining validity still covers a whole TTL.
const TIMEOUT_FACTOR: u32 = 2;
/// An effectively infinite operation timeout for a session's client.
///
/// A report must receive the cluster's response no matter how late, because the caller may retry and ask for
/// it. Each HTTP request has a separate timeout.
const NO_DEADLINE: Duration = Duration::from_secs(365 * 24 * 3_600);

/// The gateway's state for its callers' sessions.
pub(crate) struct Sessions {
    /// A random number that identifies this gateway.
    pub(super) gateway: u64,
    permits: SessionPermits,
    /// Limits how many sessions open concurrently. If many callers start together, they wait here instead of
    /// being rejected.
    openings: Semaphore,
    /// The number to use for the next poll in a delegated session.
    pub(super) next_poll: AtomicU64,
    bound: legacy::Table,
}

/// A newly connected client and its session, with the caller's permissions.
pub(super) struct Connection {
    pub(super) atomix: Atomix,
    pub(super) cluster: Arc<dyn Session>,
    pub(super) ttl: Duration,
    pub(super) permit: SessionPermit,
}

/// A newly opened session, and how long the caller can rely on it.
pub(super) struct Opened {
    pub(super) id: String,
    pub(super) number: u64,
    pub(super) valid_for_ms: u64,
}

pub(super) fn random() -> Result<u64> {
    System.random().map_err(|error| Problem::new(Code::Unavailable, error))
}

impl Sessions {
    pub(crate) fn new(limits: &Limits) -> Self {
        let gateway = RandomState::new().hash_one(());
        let permits = SessionPermits::new(limits);
        Sessions {
            gateway,
            permits,
            openings: Semaphore::new(MAX_OPENINGS),
            next_poll: AtomicU64::new(0),
            bound: legacy::Table::new(gateway),
        }
    }

    /// Opens a delegated session, or a bound one if the cluster doesn't support delegation yet.
    pub(super) async fn open(caller: &Caller, ttl: Duration, reported: &Introduction) -> Result<Opened> {
        let max_wait = caller.shared.limits.operation_time;
        let Ok(Ok(_turn)) = timeout(max_wait, caller.shared.sessions.openings.acquire()).await else {
            let detail = "too many sessions are waiting to be opened: retry, or use another server";
            return Err(Problem::new(Code::Unavailable, detail));
        };
        let connection = Connection::open(caller, ttl, reported).await.map_err(Problem::of_read)?;
        let is_available =
            match timeout(max_wait, delegation::is_available::<LockState>(&*connection.cluster)).await {
                Ok(Err(ResourceError::UnknownKind(_))) => {
                    return Err(Problem::new(
                        Code::Unavailable,
                        "the new cluster is still waiting for one of its servers: retry shortly",
                    ));
                }
                answer => answer.map_err(|_| refusals::unconfirmed())??,
            };
        let opened = if is_available {
            timeout(max_wait, delegated::open(caller, connection))
                .await
                .map_err(|_| refusals::unconfirmed())?
        } else {
            caller.shared.sessions.bound.open(caller, connection).await
        };
        // Report any failure as *not done*. Even if the session was opened, the caller can't use it without
        // its ID.
        opened.map_err(Problem::of_read)
    }
}

impl Connection {
    async fn open(caller: &Caller, ttl: Duration, reported: &Introduction) -> Result<Self> {
        let permit = caller.shared.sessions.permits.take(Account::of(caller, &reported.program))?;
        let from = caller.address.map(|address| format!(" from {address}")).unwrap_or_default();
        let label = &reported.label;
        let separator = if label.is_empty() { "" } else { ": " };
        let builder = caller
            .builder()?
            .session_timeout(ttl.saturating_mul(TIMEOUT_FACTOR))
            .operation_timeout(NO_DEADLINE);
        // The dashboards of other versions match on the start of this label, so never reword it.
        let builder = builder.on_behalf_of(reported).label(format!("HTTP{from}{separator}{label}"));
        let atomix = builder.connect(caller.shared.reception.servers()).await?;
        Ok(Connection { cluster: atomix.session().await?, atomix, ttl, permit })
    }
}

/// Describes the header that [`SessionRequest`] reads, for the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "the field is only used to generate the OpenAPI document")]
pub(super) struct SessionHeader {
    /// The `session` value returned by `POST /v1/sessions`.
    #[param(rename = "Atomix-Session", pattern = "^[0-9a-f]{48}$")]
    session: String,
}

/// One HTTP request in the session that its `Atomix-Session` header identifies.
pub(super) enum SessionRequest {
    Delegated(delegated::SessionRequest),
    Bound(legacy::SessionRequest),
}

impl<S: Send + Sync> FromRequestParts<S> for SessionRequest {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let caller = Caller::from_request_parts(parts, state).await?;
        let id = single(&parts.headers, &SESSION)?.unwrap_or_default();
        if id.len() != ID_DIGITS || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(Problem::malformed(
                "the `Atomix-Session` header is missing or invalid: set it to the `session` value \
                 returned by `POST /v1/sessions`",
            ));
        }
        if let Some(request) = caller.shared.sessions.bound.begin_request(id, &caller) {
            return request.map(SessionRequest::Bound);
        }
        delegated::SessionRequest::of(id, caller).map(SessionRequest::Delegated).ok_or_else(|| {
            let detail = "this server doesn't recognize the session. Sessions opened before the cluster's \
                upgrade finished only work on the server that opened them, and don't survive a restart of \
                that server. Use the original server or open a new session. The old session keeps its \
                grants until its `valid_for_ms` runs out";
            Problem::new(Code::SessionElsewhere, detail)
        })
    }
}

impl SessionRequest {
    /// Renews the session and everything that it holds.
    pub(super) async fn renew(&self) -> Result<Renewal> {
        match self {
            SessionRequest::Delegated(request) => request.renew().await,
            SessionRequest::Bound(request) => request.renew().await,
        }
    }

    /// Ends the session and releases everything that it holds.
    pub(super) async fn close(&self) -> Result<()> {
        match self {
            SessionRequest::Delegated(request) => request.close().await,
            SessionRequest::Bound(request) => request.close().await,
        }
    }

    /// Acquires a lock, task or other grant, or renews it if the session already holds it. Returns `None` if
    /// it didn't become available in time.
    pub(super) async fn acquire(
        &self,
        path: &str,
        wanted: Wanted,
        wait_ms: Option<u64>,
    ) -> Result<Option<Grant>> {
        match self {
            SessionRequest::Delegated(request) => request.acquire(path, &wanted, wait_ms).await,
            SessionRequest::Bound(request) => request.acquire(path, wanted, wait_ms).await,
        }
    }

    /// Cancels a request that is still waiting.
    pub(super) async fn withdraw(&self, kind: Kind, path: &str) -> Result<(), Rejection> {
        match self {
            SessionRequest::Delegated(request) => request.withdraw(kind, path).await,
            SessionRequest::Bound(request) => request.withdraw(&legacy::Name::new(kind, path.into())),
        }
    }

    /// Releases a grant, or reports the result of an item or task. A release succeeds even if the grant is
    /// already gone.
    pub(super) async fn end(
        &self,
        kind: Kind,
        path: &str,
        number: u64,
        ending: Ending,
    ) -> Result<(), Rejection> {
        match (self, ending) {
            (SessionRequest::Delegated(request), ending) => request.end(kind, path, number, &ending).await,
            (SessionRequest::Bound(request), Ending::Release) => request.release(kind, path, number).await,
            (SessionRequest::Bound(request), ending) => request.finish(kind, path, number, ending).await,
        }
    }

    /// Extends a task's visibility timeout.
    pub(super) async fn extend(&self, path: &str, number: u64, by: Duration) -> Result<Grant> {
        match self {
            SessionRequest::Delegated(request) => request.extend(path, number, by).await,
            SessionRequest::Bound(request) => request.extend(path, number, by).await,
        }
    }
}

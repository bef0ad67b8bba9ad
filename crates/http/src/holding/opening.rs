//! Opens a session for a caller, which the gateway then delegates to the cluster.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use atomix::coordination::legacy::lock::LockState;
use atomix::host::System;
use atomix::overview::Introduction;
use atomix::resource::delegation;
use atomix::{Atomix, Host, ResourceError, Session};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::account::Account;
use super::{delegated, refusals};
use crate::callers::Caller;
use crate::problem::{Code, Problem, Result};

/// The maximum number of sessions that can be opening at the same time. Each one needs a connection while it
/// opens.
const MAX_OPENINGS: usize = 64;
/// The ratio between a session's timeout in the cluster and the TTL that the caller requested.
///
/// The cluster promises a grant for the TTL or the timeout, whichever is shorter, so the timeout must not be
/// below the TTL. It also has to last until the session is delegated.
const TIMEOUT_FACTOR: u32 = 2;

/// The gateway's state for its callers' sessions.
pub(crate) struct Sessions {
    /// A random number that identifies this gateway.
    pub(super) gateway: u64,
    /// Limits how many sessions open concurrently. If many callers start together, they wait here instead of
    /// being rejected.
    openings: Semaphore,
    /// The number to use for the next poll in a delegated session.
    pub(super) next_poll: AtomicU64,
}

/// A newly connected client and its session, with the caller's permissions.
pub(super) struct Connection {
    /// Keeps the client running.
    _atomix: Atomix,
    pub(super) cluster: Arc<dyn Session>,
    pub(super) ttl: Duration,
    pub(super) account: Account,
}

/// A newly opened session, and how long the caller can rely on it.
pub(super) struct Opened {
    pub(super) id: String,
    pub(super) number: u64,
    pub(super) valid_for_ms: u64,
    pub(super) cluster: Option<String>,
}

pub(super) fn random() -> Result<u64> {
    System.random().map_err(|error| Problem::new(Code::Unavailable, error))
}

impl Sessions {
    pub(crate) fn new() -> Self {
        let gateway = RandomState::new().hash_one(());
        Sessions { gateway, openings: Semaphore::new(MAX_OPENINGS), next_poll: AtomicU64::new(0) }
    }

    /// Opens a session, and delegates it to the cluster.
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
        if !is_available {
            return Err(Problem::new(
                Code::NeedsUpgrade,
                "this cluster doesn't support sessions over HTTP until its upgrade is finished: see `atomix \
                 upgrade status`, and end a hold with `atomix upgrade finish` once you no longer need to \
                 roll back",
            ));
        }
        let opened = timeout(max_wait, delegated::open(caller, connection)).await;
        let opened = opened.map_err(|_| refusals::unconfirmed())?;
        // Report any failure as *not done*. Even if the session was opened, the caller can't use it without
        // its ID.
        opened.map_err(Problem::of_read)
    }
}

impl Connection {
    async fn open(caller: &Caller, ttl: Duration, reported: &Introduction) -> Result<Self> {
        let account = Account::of(caller, &reported.program);
        let from = caller.address.map(|address| format!(" from {address}")).unwrap_or_default();
        let label = &reported.label;
        let separator = if label.is_empty() { "" } else { ": " };
        let builder = caller.builder()?.session_timeout(ttl.saturating_mul(TIMEOUT_FACTOR));
        // The dashboards of other versions match on the start of this label, so never reword it.
        let builder = builder.on_behalf_of(reported).label(format!("HTTP{from}{separator}{label}"));
        let atomix = builder.connect(caller.shared.reception.servers()).await?;
        Ok(Connection { cluster: atomix.session().await?, _atomix: atomix, ttl, account })
    }
}

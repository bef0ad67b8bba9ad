//! Runs on clients: an operator's calls.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::client::Consistency;
use atomix_protocol::envelope::OpenReply;
use atomix_protocol::overview::ClientInfo;
use atomix_protocol::text::brief;
use atomix_protocol::{Index, SessionId, codec};
use atomix_session::{NotDone, Session, SessionError};

use crate::error::ResourceError;
use crate::state::permissions;
use crate::wire::millis;
use crate::wire::path::{full_path, is_valid_path};
use crate::wire::revocation::{Holding, Order, OrderReply, Progress, Selection};

/// First pause between two queries for the progress. Most holders let go at once, so it is short, and grows.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// The holders that a revocation is meant for, and their time to let go.
///
/// By default it takes the grants of the session that holds them when the cluster applies it. Name the
/// holder, so that a retry or a race can't hit the next one.
///
/// ```
/// use std::time::Duration;
///
/// use atomix_resource::revocation::Revocation;
///
/// let revocation = Revocation::new().token(31_u64).grace(Duration::from_secs(10));
/// assert_ne!(revocation, Revocation::new());
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Revocation(Selection);

impl Revocation {
    /// Selects the only holder.
    pub fn new() -> Self {
        Self::default()
    }

    /// Selects only the grants of this session.
    pub fn session(self, session: SessionId) -> Self {
        Revocation(Selection { session: Some(session), ..self.0 })
    }

    /// Selects only the grant with this fencing token or epoch. If its session has earlier shares or permits
    /// of the resource, it loses those too.
    pub fn token(self, token: impl Into<u64>) -> Self {
        Revocation(Selection { token: Some(Index(token.into())), ..self.0 })
    }

    /// Allows several holders, such as all readers of a lock. Without this, the revocation has no effect if
    /// it selects more than one session.
    pub fn all(self) -> Self {
        Revocation(Selection { all: true, ..self.0 })
    }

    /// Sets the time for a holder to give its grants back. Then the cluster expels its session. The default
    /// is half of the holder's session timeout. The cluster allows at most 24 hours.
    pub fn grace(self, grace: Duration) -> Self {
        Revocation(Selection { grace_ms: Some(millis(grace)), ..self.0 })
    }
}

/// Outcome of [`revoke`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Revoked {
    /// The grants are revoked. The cluster hands them over by itself.
    Begun(Handover),
    /// No session holds a grant at the path. Nothing was changed.
    NotHeld,
    /// The named session or token holds no grant, but others do. Nothing was changed.
    OtherHolder,
    /// Several sessions are selected, and [`Revocation::all`] was not set. Nothing was changed.
    SeveralHolders,
}

/// A session whose grants are revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RevokedHolder {
    /// The session.
    pub session: SessionId,
    /// The holder's client. `None` if the session has just ended, and for all but the first 100 holders.
    pub client: Option<ClientInfo>,
    /// Greatest token of its revoked grants.
    pub token: Index,
    /// Time that the holder has to give the grants back.
    pub grace: Duration,
    /// The holder's session timeout. A holder that keeps the grants loses them about this long after the
    /// grace period.
    pub session_timeout: Duration,
}

/// A revocation that is in progress. It goes on if this is dropped.
#[derive(Clone)]
pub struct Handover {
    caller: Arc<dyn Session>,
    operator: Box<ClientInfo>,
    path: String,
    holders: Vec<RevokedHolder>,
}

impl Handover {
    /// Returns the caller, as the logs of the servers name it.
    #[must_use]
    pub fn operator(&self) -> &ClientInfo {
        &self.operator
    }

    /// Returns the sessions whose grants are revoked, in ascending order.
    #[must_use]
    pub fn holders(&self) -> &[RevokedHolder] {
        &self.holders
    }

    /// Waits until the holders have given their revoked grants back, or their sessions have ended.
    ///
    /// # Errors
    /// If the cluster does not answer. The revocation goes on, and the caller can wait again.
    pub async fn completed(&self) -> Result<(), ResourceError> {
        for &RevokedHolder { session, token, .. } in &self.holders {
            let progress = Progress::Handover { path: self.path.clone(), session, through: token };
            wait_for(&*self.caller, &progress).await?;
        }
        Ok(())
    }
}

impl fmt::Debug for Handover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handover")
            .field("path", &self.path)
            .field("holders", &self.holders)
            .finish_non_exhaustive()
    }
}

/// A session that an operator has ended, while the cluster waits out its timeout. That goes on if this is
/// dropped.
#[derive(Clone)]
pub struct EndingSession {
    caller: Arc<dyn Session>,
    operator: Box<ClientInfo>,
    client: Box<ClientInfo>,
    timeout: Duration,
}

impl EndingSession {
    /// Returns the client whose session ends.
    #[must_use]
    pub fn client(&self) -> &ClientInfo {
        &self.client
    }

    /// Returns the caller, as the logs of the servers name it.
    #[must_use]
    pub fn operator(&self) -> &ClientInfo {
        &self.operator
    }

    /// Returns the session's timeout. The session keeps its grants for at most this long. After a change of
    /// leader, the time begins again.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Waits until the session has ended.
    ///
    /// # Errors
    /// The same as for [`Handover::completed`].
    pub async fn completed(&self) -> Result<(), ResourceError> {
        wait_for(&*self.caller, &Progress::Ending(self.client.session)).await
    }
}

impl fmt::Debug for EndingSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EndingSession")
            .field("client", &self.client)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

/// Takes a lock, shares of it, permits or a leadership away from their holder. Waiting requests stay, and the
/// next one gets the grant. It needs the right `manage` at the path.
///
/// # Errors
/// [`ResourceError::Declined`] if the resource has no grants that can be revoked, such as a map, or if a
/// server has an earlier version.
///
/// If the error's `is_unknown()` is true, the revocation may have begun. A retry is safe if the revocation
/// [names a token](Revocation::token), because it then can't hit the next holder.
pub fn revoke(
    operator: &Arc<dyn Session>,
    path: &str,
    revocation: Revocation,
) -> impl Future<Output = Result<Revoked, ResourceError>> + Send + use<> {
    let path = full_path(path).into_owned();
    let reply = is_valid_path(&path).then(|| submit(&**operator, &path, Order::Revoke(revocation.0)));
    let caller = operator.clone();
    async move {
        match reply.ok_or_else(|| ResourceError::BadPath(path.clone()))?.await? {
            OrderReply::Revoked { operator, holdings } => {
                let holders = holdings.into_iter().map(holder_of).collect();
                Ok(Revoked::Begun(Handover { caller, operator, path, holders }))
            }
            OrderReply::NotHeld => Ok(Revoked::NotHeld),
            OrderReply::OtherHolder => Ok(Revoked::OtherHolder),
            OrderReply::SeveralHolders => Ok(Revoked::SeveralHolders),
            OrderReply::NotRevocable(kind) => Err(ResourceError::Declined(format!(
                "{} is of the kind `{}`, which has no lock, permit or leadership to revoke; to take \
                 anything else away, end the session of its client",
                brief(path),
                brief(kind)
            ))),
            OrderReply::Stopped(reason) => Err(ResourceError::Stopped(reason)),
            _ => Err(ResourceError::Undecodable),
        }
    }
}

/// Ends the session of another client. Returns `None` if no such session is open. It needs the right `manage`
/// at `/`.
///
/// The client learns of the end at once. The session keeps its grants until its timeout has passed, because a
/// client that is out of reach counts on them for that long.
///
/// # Errors
/// [`ResourceError::Declined`] for the caller's own session, or if a server has an earlier version.
///
/// Ending a session twice does no harm, so a retry is safe even if the error's `is_unknown()` is true.
pub fn end_session(
    operator: &Arc<dyn Session>,
    session: SessionId,
) -> impl Future<Output = Result<Option<EndingSession>, ResourceError>> + Send + use<> {
    let reply = submit(&**operator, permissions::PATH, Order::End(session));
    let caller = operator.clone();
    async move {
        match reply.await? {
            OrderReply::Ending { operator, client, timeout_ms } => Ok(Some(EndingSession {
                caller,
                operator,
                client,
                timeout: Duration::from_millis(timeout_ms),
            })),
            OrderReply::NotOpen => Ok(None),
            OrderReply::OwnSession => {
                Err(ResourceError::Declined(format!("session {session} is that of this client")))
            }
            _ => Err(ResourceError::Undecodable),
        }
    }
}

fn holder_of(Holding { session, client, through, grace_ms, timeout_ms }: Holding) -> RevokedHolder {
    let grace = Duration::from_millis(grace_ms);
    RevokedHolder {
        session,
        client,
        token: through,
        grace,
        session_timeout: Duration::from_millis(timeout_ms),
    }
}

/// Immediately submits an order.
fn submit(
    operator: &dyn Session,
    path: &str,
    order: Order,
) -> impl Future<Output = Result<OrderReply, ResourceError>> + Send + use<> {
    let completion = operator.submit(order.encode(path), &mut |_| ());
    async move {
        let too_old = || {
            let reason = "a server is too old to revoke grants and end sessions, or has not reported its version, or an upgrade is held";
            ResourceError::Declined(format!("{reason}: see `atomix upgrade status`"))
        };
        match completion.await {
            Err(SessionError::NotDone(NotDone::UnknownKind)) => Err(too_old()),
            Err(error) => Err(error.into()),
            Ok(outcome) if codec::from_bytes(&outcome.body) == Ok(OpenReply::UnknownKind) => Err(too_old()),
            Ok(outcome) => OrderReply::decode(&outcome.body).ok_or(ResourceError::Undecodable),
        }
    }
}

async fn wait_for(operator: &dyn Session, progress: &Progress) -> Result<(), ResourceError> {
    let mut pause = FIRST_PAUSE;
    loop {
        let answer = operator.query(progress.encode(), Consistency::Linearizable).await?;
        if Progress::read_answer(&answer.body).ok_or(ResourceError::Undecodable)? {
            return Ok(());
        }
        operator.sleep_until(operator.now() + pause).await;
        pause = (pause * 3 / 2).min(MAX_PAUSE);
    }
}

//! The calls with which an operator revokes a grant or ends another client's session (L19).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::client::Consistency;
use atomix_protocol::envelope::OpenReply;
use atomix_protocol::overview::ClientInfo;
use atomix_protocol::text::brief;
use atomix_protocol::{Index, SessionId, codec};
use atomix_session::{NotDone, Session, SessionError};

use crate::error::{ResourceError, UPGRADE_ADVICE};
use crate::state::permissions;
use crate::wire::millis;
use crate::wire::path::{full_path, is_valid_path};
use crate::wire::revocation::{Holding, Order, OrderReply, Progress, Selection};

/// The initial pause between queries for a revocation's progress. It is short because most holders release
/// their grants immediately, and it grows with each query.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Options for [`revoke`]. They select the holders to revoke, and set how long those holders have to release
/// their locks, permits or leadership.
///
/// By default, a revocation applies to whichever session is the holder when the cluster processes it. You
/// should identify the holder by its token or session, so that a retry or a race can't affect the next
/// holder.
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
    /// Creates a revocation that applies to the current holder, provided that there is only one.
    pub fn new() -> Self {
        Self::default()
    }

    /// Restricts the revocation to the grants that this session holds.
    pub fn session(self, session: SessionId) -> Self {
        Revocation(Selection { session: Some(session), ..self.0 })
    }

    /// Restricts the revocation to the grant with this fencing token or epoch.
    ///
    /// If the same session holds older read locks or permits of the resource, those are revoked too. Its
    /// other shards aren't affected.
    pub fn token(self, token: impl Into<u64>) -> Self {
        Revocation(Selection { token: Some(Index(token.into())), ..self.0 })
    }

    /// Allows the revocation to apply to several holders, such as all readers of a read-write lock.
    ///
    /// Without this option, a revocation that matches more than one session has no effect.
    pub fn all(self) -> Self {
        Revocation(Selection { all: true, ..self.0 })
    }

    /// Sets how long a holder has to release its grants before the cluster ends its session.
    ///
    /// The default is half of the holder's session timeout. If you revoke one shard by its token, the
    /// cluster adds the member's stop timeout. It allows at most 24 hours in all.
    pub fn grace(self, grace: Duration) -> Self {
        Revocation(Selection { grace_ms: Some(millis(grace)), ..self.0 })
    }
}

/// The outcome of a call to [`revoke`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Revoked {
    /// The grants were revoked. The cluster will pass them on to the next waiters automatically.
    Begun(Handover),
    /// No session holds a grant at the path, so nothing was changed.
    NotHeld,
    /// The resource has holders, but none of them matches the given session or token. Nothing was changed.
    OtherHolder,
    /// The revocation matched several sessions, but [`Revocation::all`] wasn't set. Nothing was changed.
    SeveralHolders,
}

/// A session whose locks, permits or leadership were revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RevokedHolder {
    /// The ID of the holder's session.
    pub session: SessionId,
    /// Information about the holder's client.
    ///
    /// This is `None` if the session has just ended. It is also `None` for every holder after the first 100.
    pub client: Option<ClientInfo>,
    /// The highest fencing token among the holder's revoked grants.
    pub token: Index,
    /// How long the holder has to release the grants.
    pub grace: Duration,
    /// The holder's session timeout. If the holder doesn't release its grants, it loses them about this long
    /// after the grace period ends.
    pub session_timeout: Duration,
}

/// A revocation in progress, which you can use to wait until the holders have released their grants.
///
/// Dropping this value doesn't cancel the revocation.
#[derive(Clone)]
pub struct Handover {
    caller: Arc<dyn Session>,
    operator: Box<ClientInfo>,
    path: String,
    holders: Vec<RevokedHolder>,
}

impl Handover {
    /// Returns the client that requested the revocation, as it appears in the servers' logs.
    #[must_use]
    pub fn operator(&self) -> &ClientInfo {
        &self.operator
    }

    /// Returns the holders whose grants were revoked, in ascending order of session ID.
    #[must_use]
    pub fn holders(&self) -> &[RevokedHolder] {
        &self.holders
    }

    /// Waits until every holder has released its revoked grants or its session has ended.
    ///
    /// # Errors
    /// Returns an error if the cluster doesn't respond. The revocation continues regardless, and you can call
    /// this method again.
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

/// A session that is about to end at an operator's request. The cluster is still waiting for the session's
/// timeout to elapse.
///
/// Dropping this value doesn't stop the session from ending.
#[derive(Clone)]
pub struct EndingSession {
    caller: Arc<dyn Session>,
    operator: Box<ClientInfo>,
    client: Box<ClientInfo>,
    timeout: Duration,
}

impl EndingSession {
    /// Returns the client whose session is ending.
    #[must_use]
    pub fn client(&self) -> &ClientInfo {
        &self.client
    }

    /// Returns the client that asked to end the session, as it appears in the servers' logs.
    #[must_use]
    pub fn operator(&self) -> &ClientInfo {
        &self.operator
    }

    /// Returns the session's timeout, which is how much longer the session can keep its grants.
    ///
    /// A leader change restarts this timeout.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Waits until the session has ended.
    ///
    /// # Errors
    /// Returns an error if the cluster doesn't respond. As with [`Handover::completed`], you can call this
    /// method again.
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

/// Revokes a lock, read locks, permits or a leadership from the holders that `revocation` selects.
///
/// Waiting requests stay in the queue, and the next waiter gets the grant. The calling client needs the
/// `manage` permission at `path`.
///
/// # Errors
/// Returns [`ResourceError::Declined`] if the resource has nothing that can be revoked, as is the case for a
/// map. The same error is returned if an unfinished upgrade keeps revocation disabled.
///
/// If the error's `is_unknown()` returns `true`, the revocation may have started. You can safely retry a
/// revocation that [specifies a token](Revocation::token), because it can't affect the next holder.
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
            OrderReply::NotRevocable(kind) => Err(ResourceError::Declined(
                format!(
                    "{} is a resource of type `{}`, which has no lock, permit or leadership to revoke; to \
                 release anything else that a client holds, terminate that client's session",
                    brief(path),
                    brief(kind)
                )
                .into(),
            )),
            OrderReply::Stopped(reason) => Err(ResourceError::Stopped(reason)),
            _ => Err(ResourceError::Undecodable),
        }
    }
}

/// Ends another client's session. Returns `None` if no such session is open.
///
/// The calling client needs the `manage` permission at `/`.
///
/// The other client is notified immediately. Its session still keeps its locks and other grants until the
/// session timeout has elapsed, because a client that is unreachable may keep relying on them for that long.
///
/// # Errors
/// Returns [`ResourceError::Declined`] if you pass the caller's own session, or if a server runs an older
/// version that doesn't support this call.
///
/// Ending a session twice is harmless, so you can safely retry even if the error's `is_unknown()` returns
/// `true`.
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
                Err(ResourceError::Declined(format!("session {session} is this client's own session").into()))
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

/// Immediately submits an operator's command, and returns a future for the decoded reply.
fn submit(
    operator: &dyn Session,
    path: &str,
    order: Order,
) -> impl Future<Output = Result<OrderReply, ResourceError>> + Send + use<> {
    let completion = operator.submit(order.encode(path), &mut |_| ());
    async move {
        let too_old = || {
            let reason = "the cluster can't revoke grants or terminate sessions yet, because a server is \
                too old, a server hasn't reported its version, or an upgrade is on hold";
            ResourceError::Declined(format!("{reason}; {UPGRADE_ADVICE}").into())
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

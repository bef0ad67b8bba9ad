//! Methods with which an operator revokes locks and ends other clients' sessions.

use atomix_protocol::SessionId;
use atomix_resource::revocation::{EndingSession, Revocation, Revoked, end_session, revoke};

use crate::{Atomix, Error};

/// # Revoking locks and ending sessions
impl Atomix {
    /// Takes a lock, read lock, permit or leadership away from its current holder, such as a job that hangs.
    ///
    /// The holder's guard is marked as lost immediately, but the next waiter takes over only when the holder
    /// drops the guard, so two holders never overlap. If the holder keeps its guard beyond the
    /// [grace period](Revocation::grace), the cluster ends the holder's session as if you had called
    /// [`Atomix::end_session`]. Waiting clients keep their positions in the queue.
    ///
    /// This method requires the `manage` permission at `path`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), atomix::Error> {
    /// use atomix::{Cluster, Loss, Revocation, Revoked};
    ///
    /// let cluster = Cluster::dev(1).await?;
    /// let (holder, operator) = (cluster.client().await?, cluster.client().await?);
    /// let guard = holder.lock("/jobs/nightly").await?.lock().await?;
    ///
    /// let revoked = operator.revoke("/jobs/nightly", Revocation::new().token(guard.token())).await?;
    /// guard.lost().await;
    /// assert_eq!(guard.loss(), Some(Loss::Revoked));
    /// drop(guard);
    /// if let Revoked::Begun(handover) = revoked {
    ///     handover.completed().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the resource type has nothing that can be revoked, or if an unfinished upgrade keeps
    /// revocation disabled. Also fails for the same reasons as [`Atomix::get`].
    ///
    /// If the effect of the error is *unknown*, you can safely retry a revocation that specifies a fencing
    /// token.
    pub async fn revoke(&self, path: &str, revocation: Revocation) -> Result<Revoked, Error> {
        Ok(revoke(&self.session().await?, path, revocation).await?)
    }

    /// Ends another client's session. Returns `None` if no open session has this ID.
    ///
    /// If the other client is connected, it is notified immediately with
    /// [`SessionEnd::EndedByOperator`](crate::SessionEnd). The cluster still waits for one session timeout
    /// before it releases the session's locks and everything else that it holds, because a client that can't
    /// be reached may rely on them for that long. The other client normally opens a new session.
    ///
    /// This method requires the `manage` permission at `/`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), atomix::Error> {
    /// use atomix::{Cluster, SessionEnd};
    ///
    /// let cluster = Cluster::dev(1).await?;
    /// let (other, operator) = (cluster.client().await?, cluster.client().await?);
    /// if let Some(ending) = operator.end_session(other.session().await?.id()).await? {
    ///     ending.completed().await?;
    /// }
    /// assert_eq!(other.session_end(), Some(SessionEnd::EndedByOperator));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if `session` is this client's own session, if an unfinished upgrade keeps the request
    /// disabled, or if the cluster can't be reached.
    pub async fn end_session(&self, session: SessionId) -> Result<Option<EndingSession>, Error> {
        Ok(end_session(&self.session().await?, session).await?)
    }
}

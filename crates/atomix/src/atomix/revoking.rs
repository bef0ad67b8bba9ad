//! An operator's calls that take grants away and end sessions.

use atomix_protocol::SessionId;
use atomix_resource::revocation::{EndingSession, Revocation, Revoked, end_session, revoke};

use crate::{Atomix, Error};

/// # Revoking locks and ending sessions
impl Atomix {
    /// Takes a lock, read locks, permits or a leadership away from the holder, for example from a job that
    /// hangs. Waiting clients keep their places. The caller needs the right `manage` at `path`.
    ///
    /// The holder's guard is lost at once, and the next client gets the grant when the holder drops the
    /// guard. If the holder keeps the guard beyond the [grace period](Revocation::grace), the cluster ends
    /// the holder's session as [`Atomix::end_session`] does. So two holders never overlap.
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
    /// If the resource is of a kind without such grants, or a server has an earlier version. Otherwise as
    /// [`Atomix::get`]. After an unknown outcome, it is harmless to repeat a revocation that names a token.
    pub async fn revoke(&self, path: &str, revocation: Revocation) -> Result<Revoked, Error> {
        Ok(revoke(&self.session().await?, path, revocation).await?)
    }

    /// Ends the session of another client. Returns `None` if no such session is open. The caller needs the
    /// right `manage` at `/`.
    ///
    /// A connected client learns of the end at once, as [`SessionEnd::EndedByOperator`](crate::SessionEnd).
    /// The session keeps its locks and other grants until the session timeout has passed, because an
    /// unreachable client relies on them for that long. A client that recovers opens a new session.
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
    /// If the session is that of this client, or a server has an earlier version. Otherwise as
    /// [`Atomix::get`].
    pub async fn end_session(&self, session: SessionId) -> Result<Option<EndingSession>, Error> {
        Ok(end_session(&self.session().await?, session).await?)
    }
}

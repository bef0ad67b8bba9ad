//! Methods that report on the client's own session, such as its state and the reason why it ended.

use std::sync::Arc;
use std::time::Duration;

use atomix_client::{Client, ClientOptions};
use atomix_protocol::missing_right::MissingRight;
use atomix_session::{ClientState, Session, SessionEnd};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::{Atomix, Error, NotDone};

/// # This client's session
impl Atomix {
    /// Returns a channel that tracks the client's state, which is useful for health checks.
    ///
    /// The state is [`ClientState::Suspended`] until the client connects for the first time.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<ClientState> {
        self.inner.states.subscribe()
    }

    /// Returns the reason why the client's most recent session ended, or `None` if none of its sessions has
    /// ended.
    ///
    /// After the client recovers, this method keeps returning the reason why the previous session ended.
    ///
    /// If the reason is [`SessionEnd::Restored`], the cluster's state is older than what this client has
    /// already seen. You should then reload any data that your application has cached.
    #[must_use]
    pub fn session_end(&self) -> Option<SessionEnd> {
        let client = self.inner.client.get()?;
        // If the client stopped because its cluster was replaced, report that in preference to any other
        // reason. The session may have ended for another reason first, with the client discovering the new
        // cluster only when it tried to recover.
        let is_final = |end: &SessionEnd| {
            *end == SessionEnd::ClusterReplaced && *self.inner.states.borrow() == ClientState::Ended
        };
        client.last_end().filter(is_final).or_else(|| client.session().end()).or_else(|| client.last_end())
    }

    /// Returns details about the last request in this session that was rejected for a missing permission:
    /// which permission it needed, and at which path.
    ///
    /// Call this method to get the details after [`NotDone::Forbidden`](crate::NotDone::Forbidden) or
    /// [`SessionEnd::Denied`].
    ///
    /// ```no_run
    /// # async fn example(atomix: atomix::Atomix) {
    /// if let Err(error) = atomix.delete("/billing/prices").await {
    ///     eprintln!("{}", atomix.missing_right().map_or(error.to_string(), |missing| missing.to_string()));
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn missing_right(&self) -> Option<MissingRight> {
        self.inner.client.get()?.session().missing_right()
    }

    /// Returns the client's session, connecting first if necessary.
    ///
    /// During a recovery, this method waits until the new session is open. The returned object
    /// always refers to the current session, even after later recoveries.
    ///
    /// # Errors
    /// Fails if no session can be opened within the connect timeout, or if the client has ended instead of
    /// recovering.
    pub async fn session(&self) -> Result<Arc<dyn Session>, Error> {
        let session = self.client().await?.session();
        let ClientOptions { servers, connect_timeout, .. } = &self.inner.options;
        let unreachable =
            |reason| Error::Unreachable { tried: servers.iter().map(ToString::to_string).collect(), reason };
        let Some(client) = session.client() else { return Ok(session) };
        let is_open = || !client.state().is_final();
        // By default, a new session can't open until the application drops its lost guards. With
        // `wait_for_recovery`, stop waiting as soon as those guards have been held for too long. Without it,
        // the application has the whole connect timeout to drop them.
        let is_decided = || is_open() || client.lets_calls_wait() && client.is_overdue();
        match timeout(*connect_timeout, client.recovered(is_decided)).await {
            Ok(true) if !client.is_overdue() => Ok(session),
            Ok(false) => Err(match self.session_end() {
                Some(end @ SessionEnd::ClusterReplaced) => unreachable(end.to_string()),
                end => NotDone::after(end).into(),
            }),
            _ => Err(unreachable(match client.guard_names() {
                Some(guards) => format!(
                    "the session has ended; the client will open a new one once the application drops \
                     {guards}"
                ),
                None => "the session has ended, and the client couldn't open a new one".into(),
            })),
        }
    }

    /// Returns the timeout that the leader granted to the current session, which can differ from the requested
    /// one. Returns `None` until the client has connected.
    #[doc(hidden)]
    #[must_use]
    pub fn granted_session_timeout(&self) -> Option<Duration> {
        self.inner.client.get().map(Client::granted_session_timeout)
    }

    /// Returns the number of commands that this client had to send more than once.
    #[must_use]
    pub fn retries(&self) -> u64 {
        self.inner.client.get().map_or(0, Client::retries)
    }
}

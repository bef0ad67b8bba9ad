//! The client's own session: its state, and why it has ended.

use std::sync::Arc;

use atomix_client::{Client, ClientOptions};
use atomix_protocol::missing_right::MissingRight;
use atomix_session::{ClientState, Session, SessionEnd};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::{Atomix, Error};

/// # This client's session
impl Atomix {
    /// Returns a channel with the state of the client, for example for a health check. The state is
    /// [`ClientState::Suspended`] until the client has connected.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<ClientState> {
        self.inner.states.subscribe()
    }

    /// Returns why the session has ended, or `None` if it is open or was never opened. After a recovery,
    /// returns why the previous session has ended.
    ///
    /// After [`SessionEnd::Restored`], the cluster's state is older than what this client has seen, so reload
    /// any data that the program has cached.
    #[must_use]
    pub fn session_end(&self) -> Option<SessionEnd> {
        let client = self.inner.client.get()?;
        // A client can find the other cluster after its session has ended for another reason.
        let is_final = |end: &SessionEnd| {
            *end == SessionEnd::ClusterReplaced && *self.inner.states.borrow() == ClientState::Ended
        };
        client.last_end().filter(is_final).or_else(|| client.session().end()).or_else(|| client.last_end())
    }

    /// Returns the right that the last refused request of this session lacked, and the path at which it is
    /// needed. Call this after [`NotDone::Forbidden`](crate::NotDone::Forbidden) or [`SessionEnd::Denied`].
    /// Returns `None` with servers of earlier versions, which report neither.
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

    /// Returns the session, and connects first if necessary. For a client that recovers, the returned object
    /// always stands for the current session, and the call waits until a session is open.
    ///
    /// # Errors
    /// If no session opens in time.
    pub async fn session(&self) -> Result<Arc<dyn Session>, Error> {
        let session = self.client().await?.session();
        let ClientOptions { servers, connect_timeout, .. } = &self.inner.options;
        let unreachable =
            |reason| Error::Unreachable { tried: servers.iter().map(ToString::to_string).collect(), reason };
        let Some(client) = session.client() else { return Ok(session) };
        let is_open = || !client.state().is_final();
        // A client whose calls do not wait for a recovery gives its guards the whole time.
        let is_decided = || is_open() || client.lets_calls_wait() && client.is_overdue();
        match timeout(*connect_timeout, client.recovered(is_decided)).await {
            Ok(true) if !client.is_overdue() => Ok(session),
            Ok(false) => Err(match self.session_end() {
                Some(end @ SessionEnd::ClusterReplaced) => unreachable(end.to_string()),
                _ => Error::SessionEnded,
            }),
            _ => Err(unreachable(match client.guard_names() {
                Some(guards) => format!(
                    "the session has ended; the next one opens after the program has dropped {guards}"
                ),
                None => "the session has ended, and no other could be opened".into(),
            })),
        }
    }

    /// Returns how many commands were sent more than once.
    #[must_use]
    pub fn retries(&self) -> u64 {
        self.inner.client.get().map_or(0, Client::retries)
    }
}

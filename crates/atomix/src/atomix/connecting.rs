//! The beginning and the end of a client.

use atomix_client::ClientOptions;
use atomix_protocol::Address;

use crate::{Atomix, AtomixBuilder, Error, IntoAddresses};

/// # Connecting and closing
impl Atomix {
    /// Returns a builder for a client. A service sets [`recover`](AtomixBuilder::recover), so that its client
    /// works again after an outage that outlasts the session.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), atomix::Error> {
    /// use atomix::Atomix;
    ///
    /// let servers = ["db1:8701", "db2:8701", "db3:8701"];
    /// let atomix = Atomix::builder().recover().connect(servers).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn builder() -> AtomixBuilder {
        AtomixBuilder::with_options(ClientOptions::new::<Address>([]))
    }

    /// Connects a script or a short job, whose client may end with its session. A service uses
    /// [`Atomix::builder`] with [`recover`](AtomixBuilder::recover) instead.
    ///
    /// The client has the default settings, and uses TCP. `servers` is one address, or a list. The call
    /// returns once the session is open.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), atomix::Error> {
    /// use atomix::{Atomix, DistributedMap};
    ///
    /// let servers = ["127.0.0.1:8701", "127.0.0.1:8702", "127.0.0.1:8703"];
    /// let atomix = Atomix::connect(servers).await?;
    /// let users: DistributedMap<String, u32> = atomix.map("/users").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the client reaches no server with a leader in time, an address is malformed, or the listed servers
    /// belong to different clusters.
    pub async fn connect<A>(servers: impl IntoAddresses<A>) -> Result<Self, Error> {
        Self::builder().connect(servers).await
    }

    /// Closes the session, and so releases the client's locks, after all submitted operations are answered.
    /// Later operations are refused. If the cluster makes no progress for a session timeout, the call
    /// returns, and the cluster lets the session expire.
    ///
    /// # Errors
    /// If the session has already ended.
    pub async fn close(&self) -> Result<(), Error> {
        match self.inner.client.get() {
            Some(client) => Ok(client.close().await?),
            None => {
                self.inner.closing.notify_waiters();
                Ok(())
            }
        }
    }
}

//! Methods for connecting and closing a client.

use atomix_client::ClientOptions;
use atomix_protocol::Address;

use crate::{Atomix, AtomixBuilder, Error, IntoAddresses};

/// # Connecting and closing
impl Atomix {
    /// Returns a builder for configuring and connecting a client.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), atomix::Error> {
    /// use atomix::Atomix;
    ///
    /// let servers = ["db1:8701", "db2:8701", "db3:8701"];
    /// let atomix = Atomix::builder().label("invoices").connect(servers).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn builder() -> AtomixBuilder {
        AtomixBuilder::with_options(ClientOptions::new::<Address>([]))
    }

    /// Connects to a cluster over TCP with the default settings, and returns the client once its session is
    /// open.
    ///
    /// `servers` can be a single address or a list of addresses.
    ///
    /// If the session is lost, for example in a long outage, the client [opens a new
    /// one](AtomixBuilder::recover) automatically.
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
    /// Fails if the client can't find a leader within the connect timeout, if an address is malformed, or if
    /// the listed servers belong to different clusters.
    pub async fn connect<A>(servers: impl IntoAddresses<A>) -> Result<Self, Error> {
        Self::builder().connect(servers).await
    }

    /// Closes the client's session, which releases all of its locks.
    ///
    /// The client first waits for the responses to operations that were already submitted, and rejects any
    /// new ones. If the cluster makes no progress for one session timeout, this method stops waiting and
    /// leaves the session to expire.
    ///
    /// After the locks are released, this method waits until the client's message buses have delivered their
    /// one-way messages, for up to the timeout of those messages.
    ///
    /// # Errors
    /// Fails if the session already ended for another reason, for example because it expired. Otherwise,
    /// returns [`Error::MessagesLost`] if any one-way message wasn't delivered.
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

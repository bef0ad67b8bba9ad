//! In-memory connections from a gateway to the server in the same process, for guests that have a
//! certificate.
//!
//! The gateway verifies the guest's certificate, and then passes the server a connection that is marked as
//! authenticated with the certificate's name.

use async_trait::async_trait;
use atomix_transport::{Connection, Listener, MemoryNetwork, Transport, TransportError};
use tokio::sync::mpsc;

#[cfg(all(unix, feature = "server", feature = "tls"))]
pub(super) use self::listening::with_acceptor;
use crate::Address;

/// The remote address that operators see for a guest's in-memory connection.
const REMOTE: &str = "gateway";

/// Passes in-memory connections to the embedded server's listener.
#[derive(Clone)]
#[cfg_attr(
    not(all(unix, feature = "server", feature = "tls")),
    allow(dead_code, reason = "only servers that use TLS have an acceptor")
)]
pub(crate) struct LocalAcceptor(mpsc::Sender<Connection>);

/// The transport for a gateway's caller who presented a certificate that the gateway verified.
///
/// This transport can only connect to the embedded server, so the guest's client reaches other servers by
/// asking that server to relay.
pub(super) struct AuthenticatedTransport {
    pub(super) name: String,
    pub(super) server: Address,
    pub(super) acceptor: LocalAcceptor,
}

#[async_trait]
impl Transport for AuthenticatedTransport {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let unreachable =
            |reason: &str| TransportError::Unreachable { address: address.into(), reason: reason.into() };
        if address != self.server.as_str() {
            return Err(unreachable(
                "a caller with a certificate can only reach that server through a relay",
            ));
        }
        let network = MemoryNetwork::new();
        let mut listener = network.listen(address).await?;
        let near = network.connect(address).await?;
        let far = listener.accept().await?;
        let far = Connection { peer: Some(self.name.clone()), remote: REMOTE.into(), ..far };
        self.acceptor.0.send(far).await.map_err(|_| unreachable("the server has stopped"))?;
        Ok(near)
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        Err(no_listener(address))
    }
}

pub(super) fn no_listener(address: &str) -> TransportError {
    TransportError::CannotListen {
        address: address.into(),
        reason: "a gateway's client can't accept connections".into(),
    }
}

#[cfg(all(unix, feature = "server", feature = "tls"))]
mod listening {
    use std::sync::Arc;
    use std::time::SystemTime;

    use parking_lot::Mutex;
    use tokio::sync::watch;

    use super::*;

    /// The maximum number of guest connections that can be waiting for the server to accept them.
    const BACKLOG: usize = 128;

    /// Wraps a transport so that its first listener also accepts the connections that are sent through the
    /// returned `LocalAcceptor`.
    pub(in crate::guests) fn with_acceptor(inner: Arc<dyn Transport>) -> (Arc<dyn Transport>, LocalAcceptor) {
        let (sender, guests) = mpsc::channel(BACKLOG);
        (Arc::new(WithLocalAcceptor { inner, guests: Mutex::new(Some(guests)) }), LocalAcceptor(sender))
    }

    struct WithLocalAcceptor {
        inner: Arc<dyn Transport>,
        guests: Mutex<Option<mpsc::Receiver<Connection>>>,
    }

    #[async_trait]
    impl Transport for WithLocalAcceptor {
        async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
            self.inner.connect(address).await
        }

        async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
            let inner = self.inner.listen(address).await?;
            Ok(match self.guests.lock().take() {
                Some(guests) => Box::new(LocalListener { inner, guests }),
                None => inner,
            })
        }

        fn addresses(&self, written: &[String]) -> Result<Vec<String>, TransportError> {
            self.inner.addresses(written)
        }

        async fn resolve(&self, address: &str) -> Result<Vec<String>, TransportError> {
            self.inner.resolve(address).await
        }

        async fn is_shared(&self, address: &str) -> bool {
            self.inner.is_shared(address).await
        }

        fn frame_bytes(&self) -> usize {
            self.inner.frame_bytes()
        }

        fn suits_any_runtime(&self) -> bool {
            self.inner.suits_any_runtime()
        }
    }

    struct LocalListener {
        inner: Box<dyn Listener>,
        guests: mpsc::Receiver<Connection>,
    }

    #[async_trait]
    impl Listener for LocalListener {
        /// Accepts the next guest or network connection. Canceling the inner `accept` doesn't lose a
        /// connection, because the TLS listener only reads from a channel.
        async fn accept(&mut self) -> Result<Connection, TransportError> {
            tokio::select! {
                biased;
                Some(guest) = self.guests.recv() => Ok(guest),
                accepted = self.inner.accept() => accepted,
            }
        }

        fn address(&self) -> String {
            self.inner.address()
        }

        fn is_exposed(&self) -> Option<bool> {
            self.inner.is_exposed()
        }

        fn set_addresses(&mut self, own: &[String], shared: &[String]) -> Result<(), TransportError> {
            self.inner.set_addresses(own, shared)
        }

        fn authenticated_name(&self) -> Option<String> {
            self.inner.authenticated_name()
        }

        fn certificate_expiry(&self) -> Option<watch::Receiver<SystemTime>> {
            self.inner.certificate_expiry()
        }

        fn certificate_rejected(&self) -> Option<watch::Receiver<bool>> {
            self.inner.certificate_rejected()
        }
    }
}

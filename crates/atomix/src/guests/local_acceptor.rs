//! In-memory connections from a gateway to the server in the same process.
//!
//! They save a packet in each direction. They also let the gateway vouch for a certificate that it verified, by
//! passing the server a connection that is marked as authenticated with the certificate's name.

use std::sync::Arc;

use async_trait::async_trait;
use atomix_transport::{Connection, Listener, MemoryNetwork, Transport, TransportError};
use tokio::sync::mpsc;

#[cfg(all(unix, feature = "server"))]
pub(super) use self::listening::with_acceptor;
use crate::Address;

/// The remote address that operators see for a guest with a certificate.
const REMOTE: &str = "gateway";

/// Passes in-memory connections to the embedded server's listener.
#[derive(Clone)]
#[cfg_attr(not(all(unix, feature = "server")), allow(dead_code, reason = "only servers have an acceptor"))]
pub(crate) struct LocalAcceptor(mpsc::Sender<Connection>);

/// A guest's transport, which reaches the embedded server in memory.
pub(super) struct LocalTransport {
    server: Address,
    acceptor: LocalAcceptor,
    /// The name that a TLS handshake would have given the guest, or `None` if the cluster has no TLS.
    name: Option<String>,
    /// The transport to other servers. A guest with a certificate has none, so its client asks the embedded
    /// server to relay.
    network: Option<Arc<dyn Transport>>,
}

impl LocalTransport {
    pub(super) fn new(
        (server, acceptor): (Address, LocalAcceptor),
        name: Option<String>,
        network: Option<Arc<dyn Transport>>,
    ) -> Self {
        LocalTransport { server, acceptor, name, network }
    }
}

#[async_trait]
impl Transport for LocalTransport {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let unreachable =
            |reason: &str| TransportError::Unreachable { address: address.into(), reason: reason.into() };
        let is_local = address == self.server.as_str();
        let remote = match &self.network {
            // If the embedded server has stopped, another one may have taken over its address.
            Some(network) if !is_local || self.acceptor.0.is_closed() => {
                return network.connect(address).await;
            }
            // Limits count guests without a name by host, so those of different gateways must not look alike.
            Some(_) => address,
            None if is_local => REMOTE,
            None => {
                return Err(unreachable(
                    "a caller with a certificate can only reach that server through a relay",
                ));
            }
        };
        let network = MemoryNetwork::new();
        let mut listener = network.listen(address).await?;
        let near = network.connect(address).await?;
        let far = listener.accept().await?;
        let far = Connection { peer: self.name.clone(), remote: remote.into(), ..far };
        self.acceptor.0.send(far).await.map_err(|_| unreachable("the server has stopped"))?;
        // A client only sends its token to a server that has TLS if the connection is authenticated.
        Ok(Connection { peer: self.name.as_ref().map(|_| address.into()), ..near })
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        Err(no_listener(address))
    }

    fn addresses(&self, written: &[String]) -> Result<Vec<String>, TransportError> {
        self.network.as_ref().map_or_else(|| Ok(written.to_vec()), |network| network.addresses(written))
    }

    async fn is_shared(&self, address: &str) -> bool {
        let Some(network) = &self.network else { return false };
        network.is_shared(address).await
    }

    fn frame_bytes(&self) -> usize {
        self.network.as_ref().map_or(4 << 20, |network| network.frame_bytes())
    }
}

pub(super) fn no_listener(address: &str) -> TransportError {
    TransportError::CannotListen {
        address: address.into(),
        reason: "a gateway's client can't accept connections".into(),
    }
}

#[cfg(all(unix, feature = "server"))]
mod listening {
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
        /// Accepts the next guest or network connection. The inner `accept` is cancel safe.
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

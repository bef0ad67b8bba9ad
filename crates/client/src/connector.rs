//! Common code for transport wrappers that only change how a connection is opened.

use std::sync::Arc;

use async_trait::async_trait;
use atomix_transport::{Connection, Listener, Transport, TransportError};

/// Adds a step to connecting to a server, such as presenting a token or checking the cluster name.
pub(crate) trait Connector: Send + Sync + Sized + 'static {
    /// Returns the wrapped transport.
    fn inner(&self) -> &Arc<dyn Transport>;

    /// Replaces [`Transport::connect`].
    fn connect(&self, address: &str) -> impl Future<Output = Result<Connection, TransportError>> + Send;

    /// Returns a transport that connects through `self`, and forwards every other call to the wrapped
    /// transport.
    fn into_transport(self) -> Arc<dyn Transport> {
        Arc::new(Wrapper(self))
    }
}

struct Wrapper<C>(C);

#[async_trait]
impl<C: Connector> Transport for Wrapper<C> {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        self.0.connect(address).await
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        self.0.inner().listen(address).await
    }

    async fn resolve(&self, address: &str) -> Result<Vec<String>, TransportError> {
        self.0.inner().resolve(address).await
    }

    async fn is_shared(&self, address: &str) -> bool {
        self.0.inner().is_shared(address).await
    }

    fn addresses(&self, written: &[String]) -> Result<Vec<String>, TransportError> {
        self.0.inner().addresses(written)
    }

    fn suits_any_runtime(&self) -> bool {
        self.0.inner().suits_any_runtime()
    }

    fn frame_bytes(&self) -> usize {
        self.0.inner().frame_bytes()
    }

    /// The message bus bypasses the connector, because the other end is a client and not a server. In
    /// particular, it must never receive this client's token.
    fn between_clients(&self) -> Option<Arc<dyn Transport>> {
        Some(self.0.inner().between_clients().unwrap_or_else(|| self.0.inner().clone()))
    }
}

//! A program's transport, without the token and the certificate that it may contain.

use std::sync::Arc;

use async_trait::async_trait;
use atomix_transport::{Connection, Listener, Transport, TransportError};

pub(super) struct AnonymousTransport(Arc<dyn Transport>);

impl AnonymousTransport {
    /// A transport shows no token to other clients, so that form of it has none.
    pub(super) fn of(transport: Arc<dyn Transport>) -> Self {
        AnonymousTransport(transport.between_clients().unwrap_or(transport))
    }
}

#[async_trait]
impl Transport for AnonymousTransport {
    /// Refuses a connection that is authenticated, because the server may know it by the gateway's name.
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let connection = self.0.connect(address).await?;
        if connection.peer.is_none() {
            return Ok(connection);
        }
        Err(TransportError::Unreachable {
            address: address.into(),
            reason:
                "a custom transport could present the gateway's certificate on behalf of anonymous callers: \
                 configure TLS with `.tls(files)` instead"
                    .into(),
        })
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        Err(super::local_acceptor::no_listener(address))
    }

    fn addresses(&self, written: &[String]) -> Result<Vec<String>, TransportError> {
        self.0.addresses(written)
    }

    fn frame_bytes(&self) -> usize {
        self.0.frame_bytes()
    }
}

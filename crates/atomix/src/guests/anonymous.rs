//! The transport that a gateway uses for its callers (its *guests*) if it wasn't configured with TLS files.
//!
//! It wraps the gateway's own transport, and ensures that neither the gateway's token nor its certificate is
//! used on a guest's behalf.

use std::sync::Arc;

use async_trait::async_trait;
use atomix_transport::{Connection, Listener, Transport, TransportError};

pub(super) struct AnonymousTransport(Arc<dyn Transport>);

impl AnonymousTransport {
    /// Wraps `transport`. If it has a variant for connections between clients, uses that variant, because it
    /// never sends the gateway's access token.
    pub(super) fn of(transport: Arc<dyn Transport>) -> Self {
        AnonymousTransport(transport.between_clients().unwrap_or(transport))
    }
}

#[async_trait]
impl Transport for AnonymousTransport {
    /// Connects to `address`, but fails if the connection is authenticated. The underlying transport may have
    /// presented the gateway's certificate, which would give the guest the gateway's permissions.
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

//! Tokens: drawing one, and showing it on each connection.

use std::sync::Arc;

use async_trait::async_trait;
use atomix_protocol::GroupId;
use atomix_protocol::access::AccessToken;
use atomix_protocol::codec::Frame;
use atomix_transport::{Connection, Listener, Transport, TransportError};

use crate::ClientError;
use crate::attempt::draw_u128;

/// Draws a token of 256 random bits.
///
/// # Errors
/// If the operating system provides no random numbers.
pub fn new_token() -> Result<AccessToken, ClientError> {
    Ok(AccessToken::new(&format!("atx_{:032x}{:032x}", draw_u128()?, draw_u128()?)))
}

/// Returns a transport that shows a token to each server. Other clients on a message bus never get the token.
///
/// ```
/// use std::sync::Arc;
/// use atomix_client::{new_token, with_token};
///
/// let transport = with_token(Arc::new(atomix_transport::MemoryNetwork::new()), new_token()?);
/// # Ok::<(), atomix_client::ClientError>(())
/// ```
pub fn with_token(transport: Arc<dyn Transport>, token: AccessToken) -> Arc<dyn Transport> {
    Arc::new(WithToken { inner: transport, token })
}

struct WithToken {
    inner: Arc<dyn Transport>,
    token: AccessToken,
}

#[async_trait]
impl Transport for WithToken {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let mut connection = self.inner.connect(address).await?;
        connection.sender.send(&mut vec![Frame::Token(self.token.clone()).encode(GroupId::DEFAULT)]).await?;
        Ok(connection)
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        self.inner.listen(address).await
    }

    fn addresses(&self, written: &[String]) -> Result<Vec<String>, TransportError> {
        self.inner.addresses(written)
    }

    fn between_clients(&self) -> Option<Arc<dyn Transport>> {
        Some(self.inner.between_clients().unwrap_or_else(|| self.inner.clone()))
    }
}

//! A transport whose access token can be replaced while the application is running.

use std::sync::Arc;

use async_trait::async_trait;
use atomix_protocol::access::AccessToken;
use atomix_transport::{Connection, Listener, Transport, TransportError};
use parking_lot::Mutex;

use crate::with_token;

/// A transport that authenticates with an access token that you can replace at runtime.
///
/// The token is presented in the same way as by [`with_token`]. All clones of a `TokenSlot` share the same
/// token.
///
/// ```
/// use std::sync::Arc;
/// use atomix_client::{TokenSlot, new_token};
///
/// let transport = TokenSlot::new(Arc::new(atomix_transport::MemoryNetwork::new()), new_token()?);
/// transport.replace(new_token()?);
/// # Ok::<(), atomix_client::ClientError>(())
/// ```
#[derive(Clone)]
pub struct TokenSlot {
    inner: Arc<dyn Transport>,
    token: Arc<Mutex<AccessToken>>,
}

impl TokenSlot {
    /// Wraps a transport so that its connections authenticate with `token`.
    pub fn new(inner: Arc<dyn Transport>, token: AccessToken) -> Self {
        TokenSlot { inner, token: Arc::new(Mutex::new(token)) }
    }

    /// Replaces the token for new connections. Existing connections aren't affected.
    pub fn replace(&self, token: AccessToken) {
        *self.token.lock() = token;
    }

    fn current(&self) -> Arc<dyn Transport> {
        with_token(self.inner.clone(), self.token.lock().clone())
    }
}

#[async_trait]
impl Transport for TokenSlot {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        self.current().connect(address).await
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        self.current().listen(address).await
    }

    async fn resolve(&self, address: &str) -> Result<Vec<String>, TransportError> {
        self.inner.resolve(address).await
    }

    async fn is_shared(&self, address: &str) -> bool {
        self.inner.is_shared(address).await
    }

    fn suits_any_runtime(&self) -> bool {
        self.inner.suits_any_runtime()
    }

    fn frame_bytes(&self) -> usize {
        self.inner.frame_bytes()
    }

    fn addresses(&self, written: &[String]) -> Result<Vec<String>, TransportError> {
        self.current().addresses(written)
    }

    fn between_clients(&self) -> Option<Arc<dyn Transport>> {
        self.current().between_clients()
    }
}

impl std::fmt::Debug for TokenSlot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenSlot").finish_non_exhaustive()
    }
}

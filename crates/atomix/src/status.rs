//! The status of one server.

use std::sync::Arc;

use atomix_protocol::status::Status;
use atomix_protocol::{Address, limits};
use atomix_transport::Transport;

use crate::Error;

/// Returns the status of one server, over TCP. This needs neither a session nor a leader.
///
/// # Errors
/// [`Error::Unreachable`] if the server does not answer within 5 s.
#[cfg(feature = "tcp")]
pub async fn cluster_status(address: impl Into<Address>) -> Result<Status, Error> {
    cluster_status_over(crate::credentials::default_transport()?, address).await
}

/// Returns the status of one server that needs TLS, a token or a custom transport.
/// [`Credentials`](crate::Credentials) makes the transport.
///
/// # Errors
/// [`Error::Unreachable`] if the server does not answer within 5 s.
pub async fn cluster_status_over(
    transport: Arc<dyn Transport>,
    address: impl Into<Address>,
) -> Result<Status, Error> {
    Ok(atomix_client::status(transport, &address.into(), limits::HANDSHAKE_TIMEOUT).await?)
}

/// Returns the names and values of one server's counters that [`Status`] lacks.
///
/// A server of an earlier version has none.
///
/// # Errors
/// As [`cluster_status_over`].
pub async fn cluster_counters_over(
    transport: Arc<dyn Transport>,
    address: impl Into<Address>,
) -> Result<Vec<(String, u64)>, Error> {
    Ok(atomix_client::counters(transport, &address.into(), limits::HANDSHAKE_TIMEOUT).await?)
}

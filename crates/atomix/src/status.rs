//! Functions that fetch the status and counters of a single server.

use std::sync::Arc;

use atomix_protocol::status::Status;
use atomix_protocol::{Address, limits};
use atomix_transport::Transport;

use crate::Error;

/// Returns the status of the server at `address`, connecting over TCP.
///
/// This function doesn't open a session, and it works even if the cluster has no leader.
///
/// # Errors
/// Returns [`Error::Unreachable`] if the server doesn't respond within 5 seconds.
#[cfg(feature = "tcp")]
pub async fn cluster_status(address: impl Into<Address>) -> Result<Status, Error> {
    cluster_status_over(crate::credentials::default_transport()?, address).await
}

/// Returns the status of the server at `address`, connecting over the given transport.
///
/// Use this function if the server requires TLS, an access token or a custom transport. You can create the
/// transport with [`Credentials`](crate::Credentials).
///
/// # Errors
/// Returns [`Error::Unreachable`] if the server doesn't respond within 5 seconds.
pub async fn cluster_status_over(
    transport: Arc<dyn Transport>,
    address: impl Into<Address>,
) -> Result<Status, Error> {
    Ok(atomix_client::status(transport, &address.into(), limits::HANDSHAKE_TIMEOUT).await?)
}

/// Returns the names and values of a server's additional counters, which aren't part of its [`Status`].
///
/// # Errors
/// Fails for the same reasons as [`cluster_status_over`].
pub async fn cluster_counters_over(
    transport: Arc<dyn Transport>,
    address: impl Into<Address>,
) -> Result<Vec<(String, u64)>, Error> {
    Ok(atomix_client::counters(transport, &address.into(), limits::HANDSHAKE_TIMEOUT).await?)
}

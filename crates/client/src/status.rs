//! Requests the status of one server.

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::Address;
use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::handshake::ACCESS;
use atomix_protocol::status::Status;
use atomix_transport::Transport;
use tokio::time::timeout;

use crate::ClientError;
use crate::dialogue::{Dialogue, Failure};

/// Requests the [`Status`] of one server. Needs neither a session nor a leader.
///
/// # Errors
/// [`ClientError::Unreachable`] if the server refuses or does not answer within `time_limit`.
/// [`ClientError::Denied`] if the client has no rights.
pub async fn status(
    transport: Arc<dyn Transport>,
    address: &Address,
    time_limit: Duration,
) -> Result<Status, ClientError> {
    within(address, time_limit, async {
        let (mut dialogue, _) = Dialogue::open(&*transport, address).await?;
        let pick = |response| match response {
            ClientResponse::Status(status) => Some(*status),
            _ => None,
        };
        dialogue.ask(ClientRequest::Status, pick).await
    })
    .await
}

/// Requests the names and values of the counters that [`Status`] lacks. A server of an earlier version has none.
///
/// # Errors
/// As [`status`].
pub async fn counters(
    transport: Arc<dyn Transport>,
    address: &Address,
    time_limit: Duration,
) -> Result<Vec<(String, u64)>, ClientError> {
    within(address, time_limit, async {
        let (mut dialogue, hello) = Dialogue::open(&*transport, address).await?;
        if hello.feature_level < ACCESS {
            return Ok(Vec::new());
        }
        let pick = |response| match response {
            ClientResponse::Counters(counters) => Some(counters),
            _ => None,
        };
        dialogue.ask(ClientRequest::Counters, pick).await
    })
    .await
}

async fn within<T>(
    address: &Address,
    time_limit: Duration,
    request: impl Future<Output = Result<T, Failure>>,
) -> Result<T, ClientError> {
    let late = |_| Err(format!("no answer within {} s", time_limit.as_secs_f32()).into());
    timeout(time_limit, request).await.unwrap_or_else(late).map_err(|failure| failure.at(address))
}

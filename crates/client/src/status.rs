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
        let mut dialogue = Dialogue::open(&*transport, address).await?;
        dialogue.ask(ClientRequest::Status).await?;
        loop {
            if let ClientResponse::Status(status) = answer(&mut dialogue).await? {
                return Ok(*status);
            }
        }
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
        let mut dialogue = Dialogue::open(&*transport, address).await?;
        if dialogue.feature_level < ACCESS {
            return Ok(Vec::new());
        }
        dialogue.ask(ClientRequest::Counters).await?;
        loop {
            if let ClientResponse::Counters(counters) = answer(&mut dialogue).await? {
                return Ok(counters);
            }
        }
    })
    .await
}

async fn answer(dialogue: &mut Dialogue) -> Result<ClientResponse, Failure> {
    match dialogue.answer().await? {
        ClientResponse::Refused { detail } => Err(format!("the server refused the request: {detail}").into()),
        response => Ok(response),
    }
}

async fn within<T>(
    address: &Address,
    time_limit: Duration,
    request: impl Future<Output = Result<T, Failure>>,
) -> Result<T, ClientError> {
    let late = |_| Err(format!("no answer within {} s", time_limit.as_secs_f32()).into());
    timeout(time_limit, request).await.unwrap_or_else(late).map_err(|failure| failure.at(address))
}

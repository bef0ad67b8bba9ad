//! Asks the leader to make the cluster's IDs and fencing tokens [skip ahead](atomix_protocol::skip).

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::client::ClientRequest;
use atomix_protocol::codec::Frame;
use atomix_protocol::{Address, ClusterId, EntryNumber, Index};
use atomix_transport::Transport;

use crate::ClientError;
use crate::leader_search::{Answer, Request, search};
use crate::rpc::{Failure, RpcConnection};

/// Asks the leader to give all later log entries numbers above `past`. Returns `false` if the cluster can't
/// skip that far. You must first check that the cluster has enabled the feature, because older servers reject
/// the request.
///
/// The leader responds before the skip is committed, so you must check the number of a later command.
///
/// # Errors
/// Fails for the same reasons as [`manage()`](crate::manage()).
#[doc(hidden)]
pub async fn skip_past(
    transport: Arc<dyn Transport>,
    addresses: &[Address],
    cluster: Option<ClusterId>,
    past: Index,
    timeout: Duration,
) -> Result<bool, ClientError> {
    search(transport, addresses, cluster, SkipPast(EntryNumber::from_application(past)), timeout).await
}

struct SkipPast(EntryNumber);

impl Request for SkipPast {
    type Outcome = bool;

    async fn send(&self, rpc: &mut RpcConnection) -> Result<Answer<bool>, Failure> {
        let pick = |frame| match frame {
            Frame::Request(ClientRequest::Skip(past)) => Some(past > EntryNumber::ZERO),
            _ => None,
        };
        rpc.ask_leader(ClientRequest::Skip(self.0), pick).await
    }
}

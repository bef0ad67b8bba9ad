//! Asks the leader to hold or finish an upgrade.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use atomix_protocol::Address;
use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::codec::Frame;
use atomix_protocol::upgrade::{UpgradeAction, UpgradeStatus};
use atomix_transport::Transport;

use crate::ClientError;
use crate::leader_search::{Answer, Request, search};
use crate::rpc::{Failure, RpcConnection};
use crate::status::status_on;

/// Asks the leader to hold or finish an upgrade, or to report its status, without opening a session.
///
/// The function finds the leader in the same way as [`manage()`](crate::manage()).
///
/// # Errors
/// Returns [`ClientError::Unanswered`] if a leader received a request to hold or finish the upgrade but
/// didn't respond in time. Also fails for the same reasons as [`manage()`](crate::manage()).
pub async fn upgrade(
    transport: Arc<dyn Transport>,
    addresses: &[Address],
    action: UpgradeAction,
    timeout: Duration,
) -> Result<UpgradeStatus, ClientError> {
    let is_sent = &AtomicBool::new(false);
    match search(transport, addresses, None, UpgradeRequest { action, is_sent }, timeout).await {
        Err(ClientError::Unreachable { reason, .. })
            if action != UpgradeAction::Status && is_sent.load(Ordering::Relaxed) =>
        {
            Err(ClientError::Unanswered(reason))
        }
        result => result,
    }
}

/// An upgrade request. All of its actions are safe to resend, so the search continues after a lost response.
struct UpgradeRequest<'a> {
    action: UpgradeAction,
    /// Whether the request was sent to a leader. If so, it may take effect even if that leader then steps
    /// down, because its log entries can still be committed.
    is_sent: &'a AtomicBool,
}

impl Request for UpgradeRequest<'_> {
    type Outcome = UpgradeStatus;

    async fn send(&self, rpc: &mut RpcConnection) -> Result<Answer<Self::Outcome>, Failure> {
        let status = status_on(rpc).await?;
        if status.role != "leader" {
            let leader = status.members.into_iter().find(|member| Some(member.id) == status.leader);
            return Ok(Answer::NotLeader(leader.map(|leader| leader.client_address)));
        }
        self.is_sent.store(true, Ordering::Relaxed);
        let pick = |frame| match frame {
            Frame::Response(ClientResponse::Upgrade(status)) => Some(*status),
            _ => None,
        };
        rpc.ask_leader(ClientRequest::Upgrade(self.action), pick).await
    }
}

//! Asks the leader to hold or finish an upgrade.

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::Address;
use atomix_protocol::handshake::{Hello, UPGRADES};
use atomix_protocol::upgrade::{UpgradeAction, UpgradeStatus};
use atomix_transport::Transport;

use crate::ClientError;
use crate::dialogue::{Dialogue, Failure};
use crate::leader_search::{Answer, Request, search};
use crate::status::status_on;

/// Sends a request about an upgrade to the leader, which it finds as [`manage()`](crate::manage()) does. Needs no
/// session. Returns `None` if the leader has a version before 0.1.3, which knows no holds.
///
/// # Errors
/// [`ClientError::Unreachable`] if no leader has answered in time. The request may have been carried out, and
/// is safe to retry. Otherwise as [`manage()`](crate::manage()).
pub async fn upgrade(
    transport: Arc<dyn Transport>,
    addresses: &[Address],
    action: UpgradeAction,
    time_limit: Duration,
) -> Result<Option<UpgradeStatus>, ClientError> {
    search(transport, addresses, None, action, time_limit).await
}

impl Request for UpgradeAction {
    type Outcome = Option<UpgradeStatus>;

    async fn send(&self, dialogue: &mut Dialogue, hello: &Hello) -> Result<Answer<Self::Outcome>, Failure> {
        if hello.feature_level >= UPGRADES {
            return dialogue.ask_leader(self.encode(), |frame| UpgradeStatus::decode(frame).map(Some)).await;
        }
        let status = status_on(dialogue).await?;
        if status.role == "leader" {
            return Ok(Answer::Outcome(None));
        }
        let leader = status.members.into_iter().find(|member| Some(member.id) == status.leader);
        Ok(Answer::NotLeader(leader.map(|leader| leader.client_address)))
    }
}

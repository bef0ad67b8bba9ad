//! Sends an operator's request to the leader.

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::change::{ChangeRefused, TransferRefused};
use atomix_protocol::client::{ClientRequest, ClientResponse, Manage, ManageAction, ManageOutcome, Managed};
use atomix_protocol::handshake::Hello;
use atomix_protocol::{Address, ClusterId};
use atomix_transport::Transport;

use crate::ClientError;
use crate::leader_search::{Answer, Request, search};
use crate::rpc::{Failure, RpcConnection};

/// Ticket of the request. Each connection carries only one at a time.
const TICKET: u64 = 1;

/// Sends a request to the leader: preview or make a membership change, or transfer leadership. Needs no
/// session.
///
/// Searches for the leader at `addresses`, and at the addresses that these servers name. If the leader's
/// address does not answer, one of `addresses` relays the request. `timeout` bounds the search and the
/// wait for the answer.
///
/// - A change or transfer is sent again only after a server has reported that it did not do it. If an answer
///   is lost, the outcome is [`ManageOutcome::Unknown`], and the caller must look at the configuration. A
///   preview changes nothing, so it is always sent again.
/// - Temporary refusals are returned like others, for example while another change is in progress. The caller
///   may retry. Two of them usually end within milliseconds, so this function first repeats the request
///   for half a second: a leader that has committed nothing yet, and a transfer during a change.
/// - If the future is dropped, the leader may or may not carry the request out.
///
/// # Errors
/// [`ClientError::Unreachable`] if no leader was reached in time. Then nothing was changed.
/// [`ClientError::Denied`] if the client lacks the right `manage` at `/`.
/// [`ClientError::Settings`] if there are no addresses, or if the transport can't read one.
pub async fn manage(
    transport: Arc<dyn Transport>,
    addresses: &[Address],
    action: ManageAction,
    timeout: Duration,
) -> Result<ManageOutcome, ClientError> {
    search(transport, addresses, None, action, timeout).await
}

/// Does the same as [`manage()`], but only a server of this cluster gets the request.
///
/// # Errors
/// Those of [`manage()`].
pub async fn manage_cluster(
    transport: Arc<dyn Transport>,
    addresses: &[Address],
    cluster: ClusterId,
    action: ManageAction,
    timeout: Duration,
) -> Result<ManageOutcome, ClientError> {
    search(transport, addresses, Some(cluster), action, timeout).await
}

impl Request for ManageAction {
    type Outcome = ManageOutcome;

    async fn send(&self, rpc: &mut RpcConnection, _: &Hello) -> Result<Answer<ManageOutcome>, Failure> {
        rpc.ask(ClientRequest::Manage(Manage { ticket: TICKET, action: self.clone() }), answer_in).await
    }

    fn if_lost(&self) -> Option<ManageOutcome> {
        (!matches!(self, ManageAction::Plan(_))).then_some(ManageOutcome::Unknown)
    }

    /// A program meets these refusals right after a transfer, and right after a new member has reported its
    /// vote.
    fn ends_soon(outcome: &ManageOutcome) -> bool {
        match outcome {
            ManageOutcome::Planned(plan) => plan.refused == Some(ChangeRefused::NotEstablished),
            ManageOutcome::ChangeRefused(ChangeRefused::NotEstablished)
            | ManageOutcome::TransferRefused(TransferRefused::Changing) => true,
            _ => false,
        }
    }
}

/// Returns the answer that a response contains. A server that does not lead has three ways to report that.
fn answer_in(response: ClientResponse) -> Option<Answer<ManageOutcome>> {
    Some(match response {
        ClientResponse::NotLeader { leader, .. } => Answer::NotLeader(leader),
        ClientResponse::Managed(Managed { ticket: TICKET, outcome }) => match outcome {
            ManageOutcome::ChangeRefused(ChangeRefused::NotLeader { leader })
            | ManageOutcome::TransferRefused(TransferRefused::NotLeader { leader }) => {
                Answer::NotLeader(leader)
            }
            outcome => Answer::Outcome(outcome),
        },
        _ => return None,
    })
}

//! Sending membership changes and leadership transfers to the leader on behalf of an operator.

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::change::{ChangeRefused, TransferRefused};
use atomix_protocol::client::{ClientRequest, ClientResponse, Manage, ManageAction, ManageOutcome, Managed};
use atomix_protocol::{Address, ClusterId};
use atomix_transport::Transport;

use crate::ClientError;
use crate::leader_search::{Answer, Request, search};
use crate::rpc::{Failure, RpcConnection};

/// The ticket that matches a response to its request. A constant is enough, because a connection carries only
/// one request at a time.
const TICKET: u64 = 1;

/// Asks the leader to preview or make a membership change, or to transfer leadership, without opening a
/// session.
///
/// The function looks for the leader at `addresses` and at any addresses that those servers report. If the
/// leader can't be reached directly, one of `addresses` relays the request. `timeout` limits both the search
/// and the wait for the response.
///
/// # Retries
///
/// A change or transfer is sent again only if a server reported that it didn't carry it out. If the response
/// is lost, the function returns [`ManageOutcome::Unknown`], and you must check the cluster's configuration
/// to see what happened. A preview changes nothing, so it is always retried.
///
/// The leader can reject a request temporarily, for example while another change is in progress. The function
/// returns such a rejection like any other, and you can retry later. Two situations usually resolve within
/// milliseconds, so the function first retries for half a second in these cases:
///
/// - The leader is new and hasn't committed anything yet.
/// - You requested a leadership transfer during a membership change.
///
/// # Cancel safety
///
/// If you drop the future, the leader may or may not carry out the request.
///
/// # Errors
/// - Returns [`ClientError::Unreachable`] if the leader couldn't be reached in time, in which case nothing
///   was changed.
/// - Returns [`ClientError::Denied`] if the client doesn't have the `manage` permission at `/`.
/// - Returns [`ClientError::Settings`] if `addresses` is empty, or if the transport can't parse an address.
pub async fn manage(
    transport: Arc<dyn Transport>,
    addresses: &[Address],
    action: ManageAction,
    timeout: Duration,
) -> Result<ManageOutcome, ClientError> {
    search(transport, addresses, None, action, timeout).await
}

/// Sends a membership or leadership request to the leader of `cluster`, ignoring servers of any other
/// cluster.
///
/// In every other respect, this function behaves like [`manage()`].
///
/// # Errors
/// Fails for the same reasons as [`manage()`].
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

    async fn send(&self, rpc: &mut RpcConnection) -> Result<Answer<ManageOutcome>, Failure> {
        rpc.ask(ClientRequest::Manage(Manage { ticket: TICKET, action: self.clone() }), answer_in).await
    }

    fn if_lost(&self) -> Option<ManageOutcome> {
        (!matches!(self, ManageAction::Plan(_))).then_some(ManageOutcome::Unknown)
    }

    /// Two rejections are transient. `NotEstablished` is typical right after a leadership transfer, and
    /// `Changing` is typical right after a new member reports that it is a voter.
    fn is_transient(outcome: &ManageOutcome) -> bool {
        match outcome {
            ManageOutcome::Planned(plan) => plan.refused == Some(ChangeRefused::NotEstablished),
            ManageOutcome::ChangeRefused(ChangeRefused::NotEstablished)
            | ManageOutcome::TransferRefused(TransferRefused::Changing) => true,
            _ => false,
        }
    }
}

/// Extracts the result of our request from a response, or returns `None` if the response is unrelated. A
/// server can report that it isn't the leader in three different ways.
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

//! Sends an operator's request to the leader.

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::change::{ChangeRefused, TransferRefused};
use atomix_protocol::client::{ClientRequest, ClientResponse, Manage, ManageAction, ManageOutcome, Managed};
use atomix_protocol::{Address, ClusterId};
use atomix_transport::Transport;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::ClientError;
use crate::dialogue::{Dialogue, Failure};
use crate::relays::with_relays;
use crate::server_list::read_addresses;

/// Pause between two rounds through all servers while no leader was found.
const PAUSE: Duration = Duration::from_millis(50);
/// Time limit for a server's handshake. Then the next server is tried.
const HANDSHAKE: Duration = Duration::from_secs(2);
/// Denials after which the search ends. A follower may not have applied a new rule yet.
const DENIALS: usize = 8;
/// Most repetitions of a request that the leader refuses only until its next commits.
const REPETITIONS: usize = 10;
/// Ticket of the request. Each connection carries only one at a time.
const TICKET: u64 = 1;

/// Sends a request to the leader: preview or make a membership change, or transfer leadership. Needs no
/// session.
///
/// Searches for the leader at `addresses`, and at the addresses that these servers name. If the leader's
/// address does not answer, one of `addresses` relays the request. `time_limit` bounds the search and the
/// wait for the answer.
///
/// - A change or transfer is sent again only after a server has reported that it did not do it. If an answer
///   is lost, the outcome is [`ManageOutcome::Unknown`], and the caller must look at the configuration. A
///   preview changes nothing, so it is always sent again.
/// - Temporary refusals are returned like others, for example while another change is under way. The caller
///   may try again. Two of them usually end within milliseconds, so this function first repeats the request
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
    time_limit: Duration,
) -> Result<ManageOutcome, ClientError> {
    search(transport, addresses, None, action, time_limit).await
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
    time_limit: Duration,
) -> Result<ManageOutcome, ClientError> {
    search(transport, addresses, Some(cluster), action, time_limit).await
}

async fn search(
    transport: Arc<dyn Transport>,
    addresses: &[Address],
    cluster: Option<ClusterId>,
    action: ManageAction,
    time_limit: Duration,
) -> Result<ManageOutcome, ClientError> {
    let addresses = &read_addresses(&*transport, addresses)?[..];
    if addresses.is_empty() {
        return Err(ClientError::Settings("no server address was given".into()));
    }
    let mut search = Search {
        transport: with_relays(transport, addresses),
        action,
        cluster,
        is_misled: false,
        may_be_done: false,
        refusal: None,
        tried: Vec::new(),
        reason: String::new(),
    };
    let found = timeout_at(Instant::now() + time_limit, search.run(addresses)).await;
    match found {
        Ok(outcome) => outcome,
        Err(_) if search.may_be_done => Ok(ManageOutcome::Unknown),
        Err(_) if let Some(refusal) = search.refusal.take() => Ok(refusal),
        Err(_) => {
            if search.reason.is_empty() {
                search.reason = format!("no answer within {} s", time_limit.as_secs_f32());
            }
            Err(ClientError::Unreachable { tried: search.tried, reason: search.reason })
        }
    }
}

/// Answer of one server to the request.
enum Answer {
    /// The leader has carried the request out or refused it.
    Outcome(ManageOutcome),
    /// The server is not the leader. It may know the leader's address.
    NotLeader(Option<Address>),
}

struct Search {
    transport: Arc<dyn Transport>,
    action: ManageAction,
    /// The cluster that the caller has named, or else that of the first server that has answered.
    cluster: Option<ClusterId>,
    /// Whether an address has led to another cluster. Members' addresses may mean something else in this
    /// network.
    is_misled: bool,
    /// Whether a request that must not be repeated was sent and not refused.
    may_be_done: bool,
    /// The latest refusal after which the request was repeated.
    refusal: Option<ManageOutcome>,
    tried: Vec<Address>,
    /// The latest failure.
    reason: String,
}

impl Search {
    /// Tries all servers, round after round, until one gives an outcome.
    async fn run(&mut self, addresses: &[Address]) -> Result<ManageOutcome, ClientError> {
        let mut denials = 0;
        loop {
            for address in addresses {
                let mut next = Some(address.clone());
                // The server named as leader is tried at once. The one that this server names is not, because
                // two servers may name each other.
                for _ in 0..2 {
                    let Some(address) = next.take() else { break };
                    match self.ask_repeatedly(&address).await {
                        Ok(Answer::Outcome(outcome)) => return Ok(outcome),
                        Ok(Answer::NotLeader(leader)) => {
                            self.reason = format!("{address} is not the leader");
                            next = leader.filter(|leader| *leader != address);
                        }
                        Err(Failure::Denied(denial)) if denials == DENIALS => {
                            return Err(ClientError::Denied(denial));
                        }
                        Err(Failure::Denied(denial)) => {
                            self.may_be_done = false;
                            self.reason = denial.to_string();
                            denials += 1;
                        }
                        Err(Failure::Refused(reason)) => {
                            self.may_be_done = false;
                            self.reason = reason;
                        }
                        // The answer is lost, and the request must not be repeated.
                        Err(_) if self.may_be_done => return Ok(ManageOutcome::Unknown),
                        Err(Failure::Other(reason)) => self.reason = reason,
                    }
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Asks a server, and repeats the request while its refusal is about to end.
    async fn ask_repeatedly(&mut self, address: &Address) -> Result<Answer, Failure> {
        for _ in 0..REPETITIONS {
            match self.ask(address).await? {
                Answer::Outcome(outcome) if ends_soon(&outcome) => self.refusal = Some(outcome),
                answer => return Ok(answer),
            }
            sleep(PAUSE).await;
        }
        self.ask(address).await
    }

    async fn ask(&mut self, address: &Address) -> Result<Answer, Failure> {
        if !self.tried.contains(address) {
            self.tried.push(address.clone());
        }
        let (mut dialogue, hello) = match timeout(HANDSHAKE, Dialogue::open(&*self.transport, address)).await
        {
            Ok(dialogue) => dialogue?,
            Err(_) => return Err(format!("{address} did not answer within {} s", HANDSHAKE.as_secs()).into()),
        };
        if let Some(cluster) = hello.cluster
            && *self.cluster.get_or_insert(cluster) != cluster
        {
            self.is_misled = true;
            return Err(format!("{address} belongs to another cluster").into());
        }
        let answer = self.send(&mut dialogue).await?;
        let Answer::NotLeader(leader) = &answer else { return Ok(answer) };
        // A reserve member knows no leader. And the leader's address may lead elsewhere in this network.
        let is_dead_end = self.is_misled || leader.as_ref().is_none_or(|leader| leader == address);
        if is_dead_end
            && dialogue.offers_relay()
            && let Ok(Ok(_)) = timeout(HANDSHAKE, dialogue.relay_to_leader()).await
        {
            return self.send(&mut dialogue).await;
        }
        Ok(answer)
    }

    async fn send(&mut self, dialogue: &mut Dialogue) -> Result<Answer, Failure> {
        self.may_be_done = !matches!(self.action, ManageAction::Plan(_));
        let request = ClientRequest::Manage(Manage { ticket: TICKET, action: self.action.clone() });
        let answer = dialogue.ask(request, answer_in).await?;
        self.may_be_done = false;
        Ok(answer)
    }
}

/// A program meets these refusals right after a transfer, and right after a new member has reported its vote.
fn ends_soon(outcome: &ManageOutcome) -> bool {
    match outcome {
        ManageOutcome::Planned(plan) => plan.refused == Some(ChangeRefused::NotEstablished),
        ManageOutcome::ChangeRefused(ChangeRefused::NotEstablished)
        | ManageOutcome::TransferRefused(TransferRefused::Changing) => true,
        _ => false,
    }
}

/// Returns the answer that a response contains. A server that does not lead has three ways to report that.
fn answer_in(response: ClientResponse) -> Option<Answer> {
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

//! Finds the leader for a request that needs no session.

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::handshake::Hello;
use atomix_protocol::{Address, ClusterId};
use atomix_transport::Transport;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::ClientError;
use crate::error::no_leader_reason;
use crate::relays::with_relays;
use crate::rpc::{Failure, RpcConnection};
use crate::server_list::read_addresses;

/// Pause between two rounds through all servers while no leader was found.
const PAUSE: Duration = Duration::from_millis(50);
/// Timeout for a server's handshake. Then the next server is tried.
const HANDSHAKE: Duration = Duration::from_secs(2);
/// Denials after which the search ends. A follower may not have applied a new rule yet.
const MAX_DENIALS: usize = 8;
/// Maximum number of retries of a request that the leader refuses only until its next commits.
const MAX_RETRIES: usize = 10;

/// A request that only the leader answers.
pub(crate) trait Request: Send + Sync {
    type Outcome: Send;

    /// Sends the request to a server with this handshake.
    fn send(
        &self,
        rpc: &mut RpcConnection,
        hello: &Hello,
    ) -> impl Future<Output = Result<Answer<Self::Outcome>, Failure>> + Send;

    /// Returns the outcome after a lost answer. `None` if the request is safe to retry.
    fn if_lost(&self) -> Option<Self::Outcome> {
        None
    }

    /// Returns whether an outcome is a refusal that usually ends within milliseconds.
    fn is_transient(_outcome: &Self::Outcome) -> bool {
        false
    }
}

/// Finds the leader, and sends it the request.
pub(crate) async fn search<R: Request>(
    transport: Arc<dyn Transport>,
    addresses: &[Address],
    cluster: Option<ClusterId>,
    request: R,
    timeout: Duration,
) -> Result<R::Outcome, ClientError> {
    let addresses = &read_addresses(&*transport, addresses)?[..];
    if addresses.is_empty() {
        return Err(ClientError::Settings("no server address was given".into()));
    }
    let mut search = Search {
        transport: with_relays(transport, addresses),
        request,
        cluster,
        reached_other_cluster: false,
        if_lost: None,
        refusal: None,
        tried: Vec::new(),
        reason: String::new(),
        redirect: None,
    };
    let found = timeout_at(Instant::now() + timeout, search.run(addresses)).await;
    match found {
        Ok(outcome) => outcome,
        Err(_) if let Some(unknown) = search.if_lost.take() => Ok(unknown),
        Err(_) if let Some(refusal) = search.refusal.take() => Ok(refusal),
        Err(_) => {
            if let Some(redirect) = &search.redirect {
                let last_error = Some(search.reason.as_str()).filter(|reason| !reason.is_empty());
                search.reason = no_leader_reason(redirect, last_error);
            } else if search.reason.is_empty() {
                search.reason = format!("no answer within {} s", timeout.as_secs_f32());
            }
            Err(ClientError::Unreachable { tried: search.tried, reason: search.reason })
        }
    }
}

/// Answer of one server to the request.
pub(crate) enum Answer<O> {
    /// The leader has carried the request out or refused it.
    Outcome(O),
    /// The server is not the leader. It may know the leader's address.
    NotLeader(Option<Address>),
}

struct Search<R: Request> {
    transport: Arc<dyn Transport>,
    request: R,
    /// The cluster that the caller has named, or else that of the first server that has answered.
    cluster: Option<ClusterId>,
    /// Whether an address has led to another cluster. Members' addresses may mean something else in this
    /// network.
    reached_other_cluster: bool,
    /// The outcome if the answer is lost, while a request that must not be repeated is sent and not refused.
    if_lost: Option<R::Outcome>,
    /// The latest refusal after which the request was repeated.
    refusal: Option<R::Outcome>,
    tried: Vec<Address>,
    /// The latest failure.
    reason: String,
    /// The last server that said it isn't the leader, and the leader that it named.
    redirect: Option<(Address, Option<Address>)>,
}

impl<R: Request> Search<R> {
    /// Tries all servers, round after round, until one gives an outcome.
    async fn run(&mut self, addresses: &[Address]) -> Result<R::Outcome, ClientError> {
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
                            self.redirect = Some((address.clone(), leader.clone()));
                            next = leader.filter(|leader| *leader != address);
                        }
                        Err(Failure::Denied(denial)) if denials == MAX_DENIALS => {
                            return Err(ClientError::Denied(denial));
                        }
                        Err(Failure::Denied(denial)) => {
                            self.if_lost = None;
                            self.redirect = None;
                            self.reason = denial.to_string();
                            denials += 1;
                        }
                        Err(Failure::Refused(reason)) => {
                            self.if_lost = None;
                            self.redirect = None;
                            self.reason = reason;
                        }
                        // The answer is lost, and the request must not be repeated.
                        Err(_) if let Some(unknown) = self.if_lost.take() => return Ok(unknown),
                        Err(Failure::Other(reason)) => self.reason = reason,
                    }
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Asks a server, and repeats the request while its refusal is about to end.
    async fn ask_repeatedly(&mut self, address: &Address) -> Result<Answer<R::Outcome>, Failure> {
        for _ in 0..MAX_RETRIES {
            match self.ask(address).await? {
                Answer::Outcome(outcome) if R::is_transient(&outcome) => self.refusal = Some(outcome),
                answer => return Ok(answer),
            }
            sleep(PAUSE).await;
        }
        self.ask(address).await
    }

    async fn ask(&mut self, address: &Address) -> Result<Answer<R::Outcome>, Failure> {
        if !self.tried.contains(address) {
            self.tried.push(address.clone());
        }
        let (mut rpc, hello) = match timeout(HANDSHAKE, RpcConnection::open(&*self.transport, address)).await
        {
            Ok(rpc) => rpc?,
            Err(_) => return Err(format!("{address} did not answer within {} s", HANDSHAKE.as_secs()).into()),
        };
        if let Some(cluster) = hello.cluster
            && *self.cluster.get_or_insert(cluster) != cluster
        {
            self.reached_other_cluster = true;
            return Err(format!("{address} belongs to another cluster").into());
        }
        let answer = self.send(&mut rpc, &hello).await?;
        let Answer::NotLeader(leader) = &answer else { return Ok(answer) };
        // A reserve member knows no leader. And the leader's address may lead elsewhere in this network.
        let is_dead_end =
            self.reached_other_cluster || leader.as_ref().is_none_or(|leader| leader == address);
        if is_dead_end
            && rpc.offers_relay()
            && let Ok(Ok(hello)) = timeout(HANDSHAKE, rpc.relay_to_leader()).await
        {
            return self.send(&mut rpc, &hello).await;
        }
        Ok(answer)
    }

    async fn send(&mut self, rpc: &mut RpcConnection, hello: &Hello) -> Result<Answer<R::Outcome>, Failure> {
        self.if_lost = self.request.if_lost();
        let answer = self.request.send(rpc, hello).await?;
        self.if_lost = None;
        Ok(answer)
    }
}

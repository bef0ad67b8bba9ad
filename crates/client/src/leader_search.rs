//! Finds the leader and sends it a request that doesn't need a session.
//!
//! The search tries the given addresses in order, follows redirects, and starts over until it gets an outcome
//! or times out. Each type of request decides whether it can be resent after a lost response.

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::{Address, ClusterId};
use atomix_transport::Transport;
use tokio::time::{self, sleep, timeout};

use crate::ClientError;
use crate::error::no_leader_reason;
use crate::relays::with_relays;
use crate::rpc::{Failure, RpcConnection};
use crate::server_list::read_addresses;

/// The pause between rounds of trying every server, and between retries after a transient rejection.
const PAUSE: Duration = Duration::from_millis(50);
/// How long to wait for a server's handshake before trying the next server.
const HANDSHAKE: Duration = Duration::from_secs(2);
/// The number of access denials to tolerate before giving up. A denial can be temporary, because a follower
/// may not have applied a new ACL rule yet.
const MAX_DENIALS: usize = 8;
/// The maximum number of consecutive retries after a transient rejection (see `Request::is_transient`).
const MAX_RETRIES: usize = 10;

/// A request that only the leader can handle.
pub(crate) trait Request: Send + Sync {
    type Outcome: Send;

    /// Sends the request on `rpc` and waits for the response.
    fn send(
        &self,
        rpc: &mut RpcConnection,
    ) -> impl Future<Output = Result<Answer<Self::Outcome>, Failure>> + Send;

    /// Returns the outcome to report if the response is lost, or `None` if the request is safe to resend.
    fn if_lost(&self) -> Option<Self::Outcome> {
        None
    }

    /// Returns whether an outcome is a rejection whose cause usually goes away within milliseconds.
    fn is_transient(_outcome: &Self::Outcome) -> bool {
        false
    }
}

/// Finds the leader and sends it `request`. If `cluster` is set, skips the servers of other clusters.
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
    let found = time::timeout(timeout, search.run(addresses)).await;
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

/// One server's response to the request.
pub(crate) enum Answer<O> {
    /// The leader either carried out the request or rejected it.
    Outcome(O),
    /// The server is not the leader. It may know the leader's address.
    NotLeader(Option<Address>),
}

struct Search<R: Request> {
    transport: Arc<dyn Transport>,
    request: R,
    /// The expected cluster. If the caller didn't specify one, this is the first cluster that a server
    /// reported.
    cluster: Option<ClusterId>,
    /// Whether any address led to a different cluster. If so, the leader's address may also lead to the wrong
    /// server from the client's network, so the search asks for a relay instead of following a redirect.
    reached_other_cluster: bool,
    /// The outcome to report if the response never arrives. This is set only while a request that isn't safe
    /// to resend is waiting for its response.
    if_lost: Option<R::Outcome>,
    /// The most recent transient rejection, which becomes the outcome if the search times out.
    refusal: Option<R::Outcome>,
    tried: Vec<Address>,
    /// A description of the most recent failure.
    reason: String,
    /// The last server that said it isn't the leader, and the leader that it reported.
    redirect: Option<(Address, Option<Address>)>,
}

impl<R: Request> Search<R> {
    /// Tries every address repeatedly until a server returns an outcome. The caller must apply a timeout.
    async fn run(&mut self, addresses: &[Address]) -> Result<R::Outcome, ClientError> {
        let mut denials = 0;
        loop {
            for address in addresses {
                let mut next = Some(address.clone());
                // Follow a redirect immediately, but only once, because two servers may each report the other
                // as the leader.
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
                        // The response was lost, and the request isn't safe to resend.
                        Err(_) if let Some(unknown) = self.if_lost.take() => return Ok(unknown),
                        Err(Failure::Other(reason)) => self.reason = reason,
                    }
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Sends the request to one server, and retries up to `MAX_RETRIES` times after transient rejections.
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
        let answer = self.send(&mut rpc).await?;
        let Answer::NotLeader(leader) = &answer else { return Ok(answer) };
        // Ask this server to relay the connection if we can't follow its redirect. That happens if the server
        // doesn't know the leader (a reserve member doesn't), or if the leader's address may lead to the
        // wrong server from the client's network.
        let is_dead_end =
            self.reached_other_cluster || leader.as_ref().is_none_or(|leader| leader == address);
        if is_dead_end
            && rpc.offers_relay()
            && let Ok(Ok(_)) = timeout(HANDSHAKE, rpc.relay_to_leader()).await
        {
            return self.send(&mut rpc).await;
        }
        Ok(answer)
    }

    async fn send(&mut self, rpc: &mut RpcConnection) -> Result<Answer<R::Outcome>, Failure> {
        self.if_lost = self.request.if_lost();
        let answer = self.request.send(rpc).await?;
        self.if_lost = None;
        Ok(answer)
    }
}

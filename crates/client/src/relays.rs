//! Connects to cluster members that the client can't reach directly, using another server as a relay (S17).

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use atomix_protocol::codec::Frame;
use atomix_protocol::relay::Destination;
use atomix_protocol::status::Status;
use atomix_protocol::{Address, ClusterId, limits};
use atomix_transport::{Connection, FrameReceiver, Transport, TransportError};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::ClientError;
use crate::connector::Connector;
use crate::rpc::{Failure, RpcConnection};
use crate::same_name::with_same_name;
use crate::server_list::read_addresses;
use crate::status::{status_on, within};

/// How long to wait for a direct connection before also asking for a relay.
const HEAD_START: Duration = Duration::from_millis(250);
/// How long to wait for one server to provide a relay before also asking the next one.
const STAGGER: Duration = Duration::from_millis(100);
/// How long to wait for the handshake of a server that we want to use as a relay.
const HANDSHAKE: Duration = Duration::from_millis(1_500);

/// Wraps a transport so that it can reach every cluster member, even through a mapped port, a tunnel or a
/// load balancer.
///
/// The returned transport first tries to connect to the member directly. If that fails, leads to a different
/// cluster, or gets no response for 250 ms, it asks one of `servers` to relay the connection. The member sees
/// the certificate and access token of `transport`, so you must add the token before you call this function.
///
/// You only need this for requests to a specific server, such as [`status`](crate::status()). Sessions and
/// [`manage`](crate::manage()) use a relay automatically.
///
/// ```
/// use std::sync::Arc;
///
/// let network = Arc::new(atomix_transport::MemoryNetwork::new());
/// let transport = atomix_client::with_relays(network, &["tunnel:8701".into()]);
/// ```
pub fn with_relays(transport: Arc<dyn Transport>, servers: &[Address]) -> Arc<dyn Transport> {
    // Ignore a parse error here. The caller gets the error when it uses the invalid address itself.
    let servers = read_addresses(&*transport, servers).unwrap_or_default();
    let inner = with_same_name(transport, servers.clone());
    WithRelays { inner, servers, clusters: Arc::default(), relayed: Mutex::default() }.into_transport()
}

/// Returns the status of a server that you want to add to a cluster, even if you can't reach that server
/// directly.
///
/// The request is relayed through one of `servers` and then through the leader, so only the leader has to be
/// able to reach `address`. The client's access token is never sent to a server that isn't a cluster member.
///
/// # Errors
/// - Returns [`ClientError::Denied`] if the client doesn't have the `manage` permission at `/`.
/// - Returns [`ClientError::Unreachable`] if the cluster has no leader, or if there is no response from
///   `address` within `timeout`. The server there must be either a member or a server with an empty data
///   directory.
pub async fn newcomer_status(
    transport: Arc<dyn Transport>,
    servers: &[Address],
    address: &Address,
    timeout: Duration,
) -> Result<Status, ClientError> {
    let servers = read_addresses(&*transport, servers)?;
    let asking = first_of(servers, |server| {
        let transport = transport.clone();
        let newcomer = Destination::Newcomer(address.clone());
        async move {
            let mut rpc = enter(&*transport, &server).await?;
            rpc.relay_to_leader().await?;
            rpc.relay(newcomer).await?;
            rpc.handshake().await?;
            status_on(&mut rpc).await
        }
    });
    within(address, timeout, asking).await
}

/// Runs `attempt` against the servers concurrently, with staggered starts, and returns the first success.
///
/// If every attempt fails, returns the first rejection or denial, or the last failure if there was neither.
async fn first_of<T, A>(servers: Vec<Address>, attempt: impl Fn(Address) -> A) -> Result<T, Failure>
where
    T: Send + 'static,
    A: Future<Output = Result<T, Failure>> + Send + 'static,
{
    let mut servers = servers.into_iter().take(limits::MEMBERS);
    let mut attempts = JoinSet::new();
    let mut failure = Failure::Other("no server is available to relay the connection".into());
    loop {
        if let Some(server) = servers.next() {
            attempts.spawn(attempt(server));
        }
        match timeout(STAGGER, attempts.join_next()).await {
            Ok(None) => return Err(failure),
            Ok(Some(Ok(Ok(found)))) => return Ok(found),
            Ok(Some(Ok(Err(later)))) if matches!(failure, Failure::Other(_)) => failure = later,
            _ => {}
        }
    }
}

/// Connects to `server`, and fails unless it can act as a relay.
async fn enter(transport: &dyn Transport, server: &Address) -> Result<RpcConnection, Failure> {
    let opened = timeout(HANDSHAKE, RpcConnection::open_once(transport, server)).await;
    let (rpc, _) = opened.map_err(|_| format!("{server} is not responding"))??;
    if rpc.offers_relay() {
        return Ok(rpc);
    }
    let reason = "it is not a member of the cluster";
    Err(Failure::Refused(format!("the server at {server} can't relay this client's connection: {reason}")))
}

struct WithRelays {
    inner: Arc<dyn Transport>,
    servers: Vec<Address>,
    /// The IDs of the clusters that responded at the addresses in `servers`.
    clusters: Arc<Mutex<BTreeSet<ClusterId>>>,
    /// The addresses whose most recent connection was relayed. For these, we ask for a relay without waiting
    /// for `HEAD_START`.
    relayed: Mutex<BTreeSet<String>>,
}

impl WithRelays {
    /// Asks the configured servers to relay a connection to `member`, and returns the first one that
    /// succeeds.
    async fn through_any(&self, member: &str) -> Result<Connection, Failure> {
        let others = self.servers.iter().filter(|server| server.as_str() != member).cloned().collect();
        let connection = first_of(others, |server| {
            let transport = self.inner.clone();
            let member = Destination::Member(member.into());
            async move {
                let mut rpc = enter(&*transport, &server).await?;
                let granted = timeout(limits::HANDSHAKE_TIMEOUT, rpc.relay(member)).await;
                granted.map_err(|_| format!("{server} is not responding"))??;
                Ok(rpc.into_connection())
            }
        })
        .await?;
        self.relayed.lock().insert(member.into());
        Ok(connection)
    }

    /// Connects to `address` directly.
    ///
    /// An address that isn't in `servers` was reported by a server, and may lead to a different cluster on
    /// the client's network. If we already know which cluster to expect, we verify such a connection before
    /// returning it.
    async fn direct(&self, address: &str) -> Result<Connection, TransportError> {
        let connection = self.inner.connect(address).await?;
        self.relayed.lock().remove(address);
        if self.servers.iter().any(|server| server.as_str() == address) {
            let receiver =
                ClusterRecorder { inner: connection.receiver, clusters: Some(self.clusters.clone()) };
            return Ok(Connection { receiver: Box::new(receiver), ..connection });
        }
        if self.clusters.lock().is_empty() {
            return Ok(connection);
        }
        match self.verified(connection, address).await {
            Some(connection) => Ok(connection),
            // The check was inconclusive, and it used up the connection. Connect again, and let the caller
            // find out which server is at this address.
            None => self.inner.connect(address).await,
        }
    }

    /// Checks that `connection` leads to the expected cluster, and replaces it with a relayed connection if
    /// it doesn't. Returns `None` if the check or the relay fails.
    async fn verified(&self, connection: Connection, address: &str) -> Option<Connection> {
        let (mut rpc, hello) = match RpcConnection::open_on(connection).await {
            // The handshake also fails if the server's cluster has a different name.
            Err(Failure::Other(_)) => return self.through_any(address).await.ok(),
            opened => opened.ok()?,
        };
        let is_ours = self.clusters.lock().contains(&hello.cluster?);
        if !is_ours {
            return self.through_any(address).await.ok();
        }
        if !rpc.offers_relay() {
            return None;
        }
        // The check already exchanged handshakes on this connection, but the caller will send a handshake
        // too. Ask the server to relay the connection to itself. The server agrees immediately, and then
        // expects a new handshake.
        rpc.relay(Destination::Member(address.into())).await.ok()?;
        Some(rpc.into_connection())
    }
}

/// A receiver that records the cluster ID from the server's handshake.
struct ClusterRecorder {
    inner: Box<dyn FrameReceiver>,
    clusters: Option<Arc<Mutex<BTreeSet<ClusterId>>>>,
}

#[async_trait]
impl FrameReceiver for ClusterRecorder {
    async fn receive(&mut self, frames: &mut Vec<Bytes>) -> Result<bool, TransportError> {
        let before = frames.len();
        let goes_on = self.inner.receive(frames).await?;
        if let Some(clusters) = self.clusters.take()
            && let Some(Ok(Frame::Hello(hello))) = frames.get(before).map(Frame::decode)
        {
            clusters.lock().extend(hello.cluster);
        }
        Ok(goes_on)
    }
}

/// Adds the reason why a relay was rejected to the error of a direct connection attempt.
fn with_refusal(error: TransportError, failure: Failure) -> TransportError {
    match (error, failure) {
        (TransportError::Unreachable { address, reason }, Failure::Refused(refusal)) => {
            TransportError::Unreachable { address, reason: format!("{reason}; {refusal}") }
        }
        (error, _) => error,
    }
}

impl Connector for WithRelays {
    fn inner(&self) -> &Arc<dyn Transport> {
        &self.inner
    }

    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let head_start = if self.relayed.lock().contains(address) { Duration::ZERO } else { HEAD_START };
        let mut direct = pin!(self.direct(address));
        let mut relayed = pin!(self.through_any(address));
        let connected = match timeout(head_start, &mut direct).await {
            Ok(connected) => connected,
            Err(_) => tokio::select! {
                biased;
                connected = &mut direct => connected,
                connection = &mut relayed => return match connection {
                    Ok(connection) => Ok(connection),
                    Err(failure) => direct.await.map_err(|error| with_refusal(error, failure)),
                },
            },
        };
        match connected {
            Ok(connection) => Ok(connection),
            Err(error) => relayed.await.map_err(|failure| with_refusal(error, failure)),
        }
    }
}

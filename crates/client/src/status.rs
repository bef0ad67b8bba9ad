//! Requests for a single server's status, counters, settings and cluster name.

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::nameplate::Nameplate;
use atomix_protocol::setup::Setup;
use atomix_protocol::status::Status;
use atomix_protocol::{Address, limits};
use atomix_transport::Transport;
use tokio::sync::oneshot;
use tokio::time::{self, Instant};

use crate::rpc::{Failure, RpcConnection, is_name};
use crate::{ClientError, name_request};

/// How long to wait for each additional server when a host name resolves to several.
const BETTER_ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the [`Status`] of the server at `address`.
///
/// This function doesn't open a session, and it works even if the cluster has no leader. If the host name
/// resolves to several servers, the function prefers one that has caught up with the leader.
///
/// # Errors
/// Returns [`ClientError::Unreachable`] if the server refuses the connection or doesn't respond within
/// `timeout`. Returns [`ClientError::Denied`] if the client has no permissions.
pub async fn status(
    transport: Arc<dyn Transport>,
    address: &Address,
    timeout: Duration,
) -> Result<Status, ClientError> {
    Ok(connect_to_best(&*transport, address, timeout).await?.1)
}

/// Connects to a server, and returns the connection along with the server's status.
///
/// If `address` is a host name with several servers, this picks the first that has caught up with a leader.
/// Failing that, it prefers a server that knows the leader, and then one that knows the cluster's members.
pub(crate) async fn connect_to_best(
    transport: &dyn Transport,
    address: &Address,
    timeout: Duration,
) -> Result<(RpcConnection, Status), ClientError> {
    let started = Instant::now();
    let mut best = within(address, timeout, ask_status(transport, address)).await?;
    let mut seen = vec![best.1.incarnation];
    let rank = |status: &Status| (status.is_serving(), status.leader.is_some(), !status.members.is_empty());
    while !best.1.is_serving() && is_name(address) && seen.len() < limits::MEMBERS {
        let wait = timeout.saturating_sub(started.elapsed()).min(BETTER_ANSWER_TIMEOUT);
        let Ok(Ok(next)) = time::timeout(wait, ask_status(transport, address)).await else { break };
        // Each connection goes to the next server behind the host name. Once we see a server for the second
        // time, we have seen them all.
        if seen.contains(&next.1.incarnation) {
            break;
        }
        seen.push(next.1.incarnation);
        if rank(&next.1) > rank(&best.1) {
            best = next;
        }
    }
    Ok(best)
}

async fn ask_status(
    transport: &dyn Transport,
    address: &Address,
) -> Result<(RpcConnection, Status), Failure> {
    let (mut rpc, _) = RpcConnection::open(transport, address).await?;
    let status = status_on(&mut rpc).await?;
    Ok((rpc, status))
}

pub(crate) async fn status_on(rpc: &mut RpcConnection) -> Result<Status, Failure> {
    let pick = |response| match response {
        ClientResponse::Status(status) => Some(*status),
        _ => None,
    };
    rpc.ask(ClientRequest::Status, pick).await
}

/// Returns the names and values of a server's additional counters, which aren't part of its [`Status`].
///
/// # Errors
/// Fails for the same reasons as [`status`].
pub async fn counters(
    transport: Arc<dyn Transport>,
    address: &Address,
    timeout: Duration,
) -> Result<Vec<(String, u64)>, ClientError> {
    within(address, timeout, async { StatusLink::dial(&*transport, address).await?.ask_counters().await })
        .await
}

/// Returns a server's version and settings. All supported versions report them, so the result
/// is never `None`.
///
/// # Errors
/// Fails if the client doesn't have the `manage` permission at `/`, and for the same reasons as [`status`].
pub async fn setup(
    transport: Arc<dyn Transport>,
    address: &Address,
    timeout: Duration,
) -> Result<Option<Setup>, ClientError> {
    within(address, timeout, async { StatusLink::dial(&*transport, address).await?.ask_setup().await }).await
}

/// Returns the cluster name that a server is configured with.
///
/// Returns `None` if the server has no name. A server reports its name only once per connection, so the
/// result is also `None` if `transport` checks the name itself.
///
/// # Errors
/// Fails for the same reasons as [`status`].
#[doc(hidden)]
pub async fn reported_cluster_name(
    transport: Arc<dyn Transport>,
    address: &Address,
    timeout: Duration,
) -> Result<Option<String>, ClientError> {
    let (report, mut reported) = oneshot::channel();
    let record = move |plate: Nameplate, _| {
        _ = report.send(plate.name);
        Ok(())
    };
    let handshake = async {
        let connection = name_request::connect(&*transport, address.as_str(), record).await;
        RpcConnection::open_on(connection.map_err(|error| error.to_string())?).await
    };
    within(address, timeout, handshake).await?;
    Ok(reported.try_recv().ok().flatten())
}

/// A reusable connection for polling the status of one server.
///
/// The connection doesn't use a session, and it works even if the cluster has no leader.
///
/// The methods have no timeout. If a call fails or you drop its future, you must open a new `StatusLink`.
///
/// ```no_run
/// # async fn example(transport: &dyn atomix_transport::Transport) -> Result<(), atomix_client::ClientError> {
/// let mut link = atomix_client::StatusLink::open(transport, &"127.0.0.1:8701".into()).await?;
/// let before = link.status().await?.commit_index;
/// println!("{} entries since", link.status().await?.commit_index.since(before));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct StatusLink {
    address: Address,
    rpc: RpcConnection,
}

impl StatusLink {
    /// Connects to the server at `address`.
    ///
    /// # Errors
    /// Returns [`ClientError::Unreachable`] if the connection fails, and [`ClientError::Denied`] if the
    /// client has no permissions.
    pub async fn open(transport: &dyn Transport, address: &Address) -> Result<Self, ClientError> {
        Self::dial(transport, address).await.map_err(|failure| failure.at(address))
    }

    /// Returns the server's current status.
    ///
    /// # Errors
    /// Fails for the same reasons as [`StatusLink::open`].
    pub async fn status(&mut self) -> Result<Status, ClientError> {
        status_on(&mut self.rpc).await.map_err(|failure| failure.at(&self.address))
    }

    /// Returns the names and values of the server's additional counters, which aren't part of its [`Status`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`StatusLink::open`].
    pub async fn counters(&mut self) -> Result<Vec<(String, u64)>, ClientError> {
        self.ask_counters().await.map_err(|failure| failure.at(&self.address))
    }

    /// Returns the server's version and settings. All supported versions report them, so the result
    /// is never `None`.
    ///
    /// # Errors
    /// Fails if the client doesn't have the `manage` permission at `/`, and for the same reasons as
    /// [`StatusLink::open`].
    pub async fn setup(&mut self) -> Result<Option<Setup>, ClientError> {
        self.ask_setup().await.map_err(|failure| failure.at(&self.address))
    }

    async fn dial(transport: &dyn Transport, address: &Address) -> Result<Self, Failure> {
        let (rpc, _) = RpcConnection::open(transport, address).await?;
        Ok(StatusLink { address: address.clone(), rpc })
    }

    async fn ask_counters(&mut self) -> Result<Vec<(String, u64)>, Failure> {
        let pick = |response| match response {
            ClientResponse::Counters(counters) => Some(counters),
            _ => None,
        };
        self.rpc.ask(ClientRequest::Counters, pick).await
    }

    async fn ask_setup(&mut self) -> Result<Option<Setup>, Failure> {
        let pick = |response| match response {
            ClientResponse::Setup(setup) => Some(*setup),
            _ => None,
        };
        self.rpc.ask(ClientRequest::Setup, pick).await.map(Some)
    }
}

pub(crate) async fn within<T>(
    address: &Address,
    timeout: Duration,
    request: impl Future<Output = Result<T, Failure>>,
) -> Result<T, ClientError> {
    let late = |_| Err(format!("no answer within {} s", timeout.as_secs_f32()).into());
    time::timeout(timeout, request).await.unwrap_or_else(late).map_err(|failure| failure.at(address))
}

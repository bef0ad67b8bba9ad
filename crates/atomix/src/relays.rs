//! Sending requests to members that the application can only reach through another server.

use std::sync::Arc;

use atomix_protocol::limits;
use atomix_transport::Transport;

use crate::{Address, Error, IntoAddresses, Status};

/// Wraps a transport so that it can reach every cluster member, even through a mapped port, a tunnel or a
/// load balancer.
///
/// The returned transport first tries to connect to the member directly. If that fails, leads to a different
/// cluster, or gets no response for 250 ms, it asks one of `servers` to relay the connection. The member
/// still sees the certificate and access token of `transport`.
///
/// You only need this for requests to a specific server, such as a status request. Sessions, backups and
/// membership changes use a relay automatically.
///
/// The server that you pass to a client's `read_from` must be reachable without a relay.
///
/// ```no_run
/// use atomix::{Credentials, cluster_status_over, with_relays};
///
/// # async fn roles() -> Result<(), atomix::Error> {
/// let transport = with_relays(Credentials::new().transport()?, "127.0.0.1:18701");
/// for member in cluster_status_over(transport.clone(), "127.0.0.1:18701").await?.members {
///     println!("{}", cluster_status_over(transport.clone(), member.client_address).await?.role);
/// }
/// # Ok(())
/// # }
/// ```
pub fn with_relays<A>(transport: Arc<dyn Transport>, servers: impl IntoAddresses<A>) -> Arc<dyn Transport> {
    atomix_client::with_relays(transport, &servers.into_addresses())
}

/// Returns the status of a server that you want to add to a cluster, even if you can't reach that server
/// directly.
///
/// The request is relayed through one of `servers` and then through the leader, so only the leader has to be
/// able to reach `address`. The access token of `transport` is never sent to a server that isn't a cluster
/// member.
///
/// ```no_run
/// use atomix::{Credentials, newcomer_status_through};
///
/// # async fn directory() -> Result<(), atomix::Error> {
/// let status = newcomer_status_through(Credentials::new().transport()?, "127.0.0.1:18701", "node4:8701").await?;
/// println!("{}", status.incarnation);
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// - Returns [`Error::Denied`] if the client doesn't have the `manage` permission at `/`.
/// - Returns [`Error::Unreachable`] if the cluster has no leader, or if there is no response from `address`
///   within 5 seconds. The server there must be either a member or a server with an empty data directory.
pub async fn newcomer_status_through<A>(
    transport: Arc<dyn Transport>,
    servers: impl IntoAddresses<A>,
    address: impl Into<Address>,
) -> Result<Status, Error> {
    let servers = servers.into_addresses();
    Ok(atomix_client::newcomer_status(transport, &servers, &address.into(), limits::HANDSHAKE_TIMEOUT)
        .await?)
}

//! Requests to members that a program reaches only through another server.

use std::sync::Arc;

use atomix_protocol::limits;
use atomix_transport::Transport;

use crate::{Address, Error, IntoAddresses, Status};

/// Returns a transport that reaches each member, also from behind a mapped port, a tunnel or a load balancer.
///
/// If a member's address fails, leads to another cluster, or is silent for 250 ms, one of `servers` relays
/// the connection. The member sees the certificate and the token of `transport`.
///
/// Only requests to a particular server, such as for its status, need this transport. Sessions, backups and
/// changes of the members find a relay by themselves.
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

/// Requests the status of a server that is to be added to a cluster, through one of `servers` and the leader.
/// So only the leader must reach `address`. A server that is no member never gets the token of `transport`.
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
/// [`Error::Denied`] without the right `manage` at `/`. [`Error::Unreachable`] without a leader, or if
/// neither a member nor a server with an empty data directory answers within 5 s.
pub async fn newcomer_status_through<A>(
    transport: Arc<dyn Transport>,
    servers: impl IntoAddresses<A>,
    address: impl Into<Address>,
) -> Result<Status, Error> {
    let servers = servers.into_addresses();
    Ok(atomix_client::newcomer_status(transport, &servers, &address.into(), limits::HANDSHAKE_TIMEOUT)
        .await?)
}

//! Requests to members that a program reaches only through another server.

use std::sync::Arc;

use atomix_transport::Transport;

use crate::IntoAddresses;

/// Returns a transport that reaches each member, also from behind a mapped port, a tunnel or a load balancer.
///
/// If a member's address fails, or is silent for 250 ms, one of `servers` relays the connection. The member
/// sees the certificate and the token of `transport`.
///
/// Only requests to single servers need it. Sessions, backups and changes of the members find a relay by
/// themselves.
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

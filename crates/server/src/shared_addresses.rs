//! Finds *shared addresses*, which are configured host names that resolve to several servers.
//!
//! The engine needs to know about them when it checks that its data directory belongs to the listed servers'
//! cluster, and when a restored server checks that those servers are empty. A response from one server says
//! nothing about the others at the same address.

use std::time::Duration;

use atomix_engine::Recovered;
use atomix_protocol::Address;
use atomix_transport::Transport;
use tokio::time::{Instant, timeout_at};

use crate::options::ServerOptions;

/// The longest that slow DNS lookups can delay the server's startup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the shared addresses in the bootstrap and join lists.
///
/// Skips this server's own address and those of known members. Returns nothing if the storage doesn't belong
/// to a cluster yet.
pub(crate) async fn shared_addresses(
    transport: &dyn Transport,
    options: &ServerOptions,
    recovered: &Recovered,
) -> Vec<Address> {
    let Some(configuration) = &recovered.configuration else { return Vec::new() };
    let mut shared = Vec::new();
    let end = Instant::now() + LOOKUP_TIMEOUT;
    for address in options.bootstrap.iter().chain(&options.join) {
        let is_known = *address == options.address
            || configuration.members.iter().any(|member| member.peer_address == *address);
        if !is_known && timeout_at(end, transport.is_shared(address.as_str())).await == Ok(true) {
            shared.push(address.clone());
        }
    }
    shared
}

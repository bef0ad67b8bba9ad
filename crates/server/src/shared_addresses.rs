//! Finds the listed addresses that stand for several servers.

use std::time::Duration;

use atomix_engine::Recovered;
use atomix_protocol::Address;
use atomix_transport::Transport;
use tokio::time::{Instant, timeout_at};

use crate::options::ServerOptions;

/// Maximum delay of a start by a slow resolver.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns those that matter when a server checks the cluster of its directory: the ones that its
/// configuration lacks.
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

//! Frozen code that only earlier releases need.

use std::net::SocketAddr;

use atomix_protocol::introduction::Introduction;
use atomix_protocol::overview::ClientInfo;

/// Removes the process from the report of a gateway of a release up to 0.1.2. Such a gateway reports its own
/// process for each caller, and an operator who stops that process stops a server.
///
/// The label tells a gateway's session. Only an earlier gateway reports a version with it.
pub(crate) fn hide_gateway_process(client: &mut ClientInfo) {
    let Some(reported) = &mut client.reported else { return };
    let label = reported.label.as_str();
    // Released gateways write these labels, so never reword them.
    let caller = label.strip_prefix("HTTP from ").and_then(|rest| rest.split(": ").next());
    let is_of_gateway = ["HTTP", "HTTP doctor", "etcd gateway"].contains(&label)
        || label.starts_with("HTTP: ")
        || caller.is_some_and(|address| address.parse::<SocketAddr>().is_ok());
    if is_of_gateway && !reported.version.is_empty() {
        let label = std::mem::take(&mut reported.label);
        *reported = Introduction::default();
        reported.label = label;
    }
}

//! Frozen code that is only needed for compatibility with older releases.

use std::net::SocketAddr;

use atomix_protocol::introduction::Introduction;
use atomix_protocol::overview::ClientInfo;

/// Removes the process details from a session that was opened by a gateway of version 0.1.2 or older.
///
/// Those gateways report their own process on behalf of each caller. An operator who stopped that process to
/// disconnect the caller would stop a server instead.
///
/// We recognize a gateway's session by its label. Only the old gateways also report a version with such a
/// label.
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

//! Warns when a listener's host name unexpectedly resolves to a loopback address.
//!
//! Debian and Ubuntu map the machine's own name to 127.0.1.1 in `/etc/hosts`. A server that listens on that
//! name starts normally, but no other machine can connect to it.

use std::net::SocketAddr;

/// Logs a warning if `address` contains an ordinary host name but its listener was bound to loopback.
#[doc(hidden)]
pub fn warn_of_loopback_name(address: &str, bound: SocketAddr) {
    if let Some(warning) = warning(address, bound) {
        tracing::warn!("{warning}");
    }
}

fn warning(address: &str, bound: SocketAddr) -> Option<String> {
    let (host, _) = address.rsplit_once(':')?;
    if !is_loopback(bound) || is_ip_address(host) || is_name_for_loopback(host) {
        return None;
    }
    let (ip, port) = (bound.ip(), bound.port());
    Some(format!(
        "the host name {host} resolves to the loopback address {ip} on this machine, so other machines can't \
         connect to {host}:{port}. If they need to, correct the name in /etc/hosts or DNS, or listen on \
         0.0.0.0:{port} instead. If you change a server's `listen` setting, also set `advertise` to the address \
         that others use"
    ))
}

pub(crate) fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// Returns whether `host` looks like an IP address, including abbreviations that resolvers accept, such as
/// `127.1`.
fn is_ip_address(host: &str) -> bool {
    host.contains(':') || host.chars().all(|c| c.is_ascii_digit() || c == '.')
}

/// Returns whether `host` is a conventional name for the loopback address, such as `localhost`.
fn is_name_for_loopback(host: &str) -> bool {
    const NAMES: [&str; 6] =
        ["localhost", "localhost4", "localhost6", "loopback", "ip6-localhost", "ip6-loopback"];
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let name = host.trim_end_matches(['4', '6']).strip_suffix(".localdomain").unwrap_or(&host);
    NAMES.contains(&name) || name.ends_with(".localhost")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unexpected_loopback_address_gets_a_warning() {
        for (host, bound, warns) in [
            ("node1", "127.0.1.1", true),
            ("node1.example.com.", "127.0.0.1", true),
            ("node1.localdomain", "127.0.0.1", true),
            ("localhost-2", "127.0.0.1", true),
            ("3f4e5a6b7c8d", "[::1]", true),
            ("node1", "[::ffff:127.0.1.1]", true),
            ("node1", "10.0.0.1", false),
            ("127.0.1.1", "127.0.1.1", false),
            ("127.1", "127.0.0.1", false),
            ("[::1]", "[::1]", false),
            ("LocalHost.", "127.0.0.1", false),
            ("localhost.localdomain", "127.0.0.1", false),
            ("localhost6.localdomain6", "[::1]", false),
            ("node1.localhost", "127.0.0.1", false),
            ("ip6-localhost", "[::1]", false),
        ] {
            let bound: SocketAddr = format!("{bound}:8701").parse().unwrap();
            let warning = warning(&format!("{host}:8701"), bound);
            assert_eq!(warning.is_some(), warns, "{host} at {bound}");
            assert!(warning.is_none_or(|warning| warning.contains(&bound.ip().to_string())));
        }
    }
}

//! Parses the address lists that users enter, and explains common mistakes.

use std::net::Ipv6Addr;

use atomix_transport::TransportError;

/// The maximum length of an address in bytes. A host name is at most 253 bytes long.
const ITEM_BYTES: usize = 512;

/// Parses a list of addresses of the form `host:port`.
///
/// Each string can contain several addresses, separated by commas, semicolons or whitespace. Quotes around an
/// address, empty items and duplicate addresses are removed.
///
/// ```
/// use atomix_transport_tcp::addresses;
///
/// assert_eq!(addresses(&["10.0.0.1:8701, 10.0.0.2:8701,"])?, ["10.0.0.1:8701", "10.0.0.2:8701"]);
/// let refused = addresses(&["http://10.0.0.1:8701/"]).expect_err("a URL");
/// assert_eq!(refused.to_string(), "`http://10.0.0.1:8701/` is a URL, not an address: write 10.0.0.1:8701");
/// # Ok::<(), atomix_transport::TransportError>(())
/// ```
///
/// # Errors
/// Returns [`TransportError::BadAddress`] if an item isn't a valid address. The message identifies the first
/// such item and says what to write instead.
pub fn addresses(written: &[impl AsRef<str>]) -> Result<Vec<String>, TransportError> {
    let mut addresses: Vec<String> = Vec::new();
    let separates = |c: char| c.is_whitespace() || c == ',' || c == ';';
    for item in written.iter().flat_map(|text| text.as_ref().split(separates)) {
        let item = item.trim_matches(['"', '\'']);
        if item.is_empty() || addresses.iter().any(|address| address == item) {
            continue;
        }
        check(item).map_err(TransportError::BadAddress)?;
        addresses.push(item.into());
    }
    Ok(addresses)
}

fn check(item: &str) -> Result<(), String> {
    // Check the length first, because the other error messages quote the whole item.
    if item.len() > ITEM_BYTES {
        return Err(format!("an address is {} bytes long, but the limit is {ITEM_BYTES}", item.len()));
    }
    if let Some(problem) = explain_identity(item) {
        return Err(problem);
    }
    let without_scheme = item.split_once("://").map(|(_, rest)| rest);
    let rest = without_scheme.unwrap_or(item);
    let address = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let problem = problem(address);
    let remedy = match problem {
        Some(Problem::NoPort) => format!("{address}:8701, with the server's port"),
        Some(Problem::NoBrackets) => format!("[{address}]:8701, with the server's port"),
        Some(Problem::NoHost(port)) => format!("127.0.0.1:{port}, or the name of the server's machine"),
        Some(Problem::BadPort(host)) => format!("{host}:8701, with the server's port, at most 65535"),
        None => address.into(),
    };
    if without_scheme.is_some() {
        return Err(format!("`{item}` is a URL, not an address: write {remedy}"));
    }
    let reason = match problem {
        None if address == item => return Ok(()),
        None => "it has a path",
        Some(Problem::NoPort | Problem::NoBrackets) => "it has no port",
        Some(Problem::NoHost(_)) => "it has no host",
        Some(Problem::BadPort(_)) => "its port is not a number from 0 to 65535",
    };
    Err(format!("`{item}` is not an address, because {reason}: write {remedy}"))
}

/// Explains what to write instead of the URI from a certificate. Its first part is the cluster's name, which
/// must not be mistaken for a host. Returns `None` if `item` isn't such a URI.
fn explain_identity(item: &str) -> Option<String> {
    let (scheme, rest) = item.split_once("://")?;
    let (cluster, path) = rest.split_once('/').unwrap_or((rest, ""));
    // OpenSSL prints `URI:` before the scheme. The etcd gateway lists members as `atomix://HOST:PORT`.
    if !scheme.rsplit(':').next()?.eq_ignore_ascii_case("atomix") || cluster.contains(':') {
        return None;
    }
    let remedy = match path.trim_end_matches('/').strip_prefix("server/") {
        Some(address) if problem(address).is_none() => address.into(),
        Some(id) if id.parse::<u64>().is_ok() => format!("the address of server {id}, as HOST:PORT"),
        _ => "a server's address, as HOST:PORT".into(),
    };
    Some(format!("`{item}` is the URI from a certificate, not an address: write {remedy}"))
}

enum Problem<'a> {
    NoPort,
    /// A bare IPv6 address, without brackets or a port.
    NoBrackets,
    /// The host is missing. Holds the port to suggest in the error message.
    NoHost(&'a str),
    /// The port is empty or invalid. Holds the host.
    BadPort(&'a str),
}

fn problem(address: &str) -> Option<Problem<'_>> {
    let is_port = |text: &str| text.parse::<u16>().is_ok();
    let Some((host, port)) = address.rsplit_once(':').filter(|_| !address.ends_with(']')) else {
        let is_host = address.is_empty() || !is_port(address);
        return Some(if is_host { Problem::NoPort } else { Problem::NoHost(address) });
    };
    // Accept `::1:8701` as a host and a port, because name resolution also reads it that way.
    let is_host = !host.contains(':') || host.starts_with('[') || host.parse::<Ipv6Addr>().is_ok();
    match (host, port) {
        _ if !is_host => Some(Problem::NoBrackets),
        ("", port) => Some(Problem::NoHost(if is_port(port) { port } else { "8701" })),
        (host, "") => Some(Problem::BadPort(host)),
        (host, port) if !is_port(port) => Some(Problem::BadPort(host)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_whose_meaning_is_clear_is_repaired() {
        for (written, expected) in [
            (&["10.0.0.1:8701, 10.0.0.2:8701"][..], &["10.0.0.1:8701", "10.0.0.2:8701"][..]),
            (&["a:1,", "b:1"], &["a:1", "b:1"]),
            (&["a:1,,b:1,"], &["a:1", "b:1"]),
            (&["a:1", " b:1", "a:1 "], &["a:1", "b:1"]),
            (&["a:1\nb:1\r\n"], &["a:1", "b:1"]),
            (&["a:1;b:1"], &["a:1", "b:1"]),
            (&["\"a:1", "b:1\""], &["a:1", "b:1"]),
            (&["", " ", ","], &[]),
            (&["[::1]:8701", "::1:8701", "localhost:0"], &["[::1]:8701", "::1:8701", "localhost:0"]),
        ] {
            assert_eq!(addresses(written).expect("clear"), expected, "{written:?}");
        }
    }

    #[test]
    fn what_is_no_address_is_refused_with_a_remedy() {
        for (written, problem, remedy) in [
            ("http://10.0.0.1:8701/", "a URL, not an address", "write 10.0.0.1:8701"),
            ("https://node-1", "a URL, not an address", "write node-1:8701"),
            ("atomix://node-1:9701", "a URL, not an address", "write node-1:9701"),
            ("atomix://prod/server/node-1:9701", "from a certificate", "write node-1:9701"),
            ("URI:ATOMIX://prod/server/[::1]:9701/", "from a certificate", "write [::1]:9701"),
            ("atomix://prod/server/3", "from a certificate", "write the address of server 3"),
            ("atomix://prod/client/ada", "from a certificate", "write a server's address"),
            ("atomix://prod", "from a certificate", "write a server's address"),
            ("node-1:8701/", "not an address, because it has a path", "write node-1:8701"),
            ("127.0.0.1", "not an address, because it has no port", "write 127.0.0.1:8701"),
            ("node-1:", "not an address, because its port", "write node-1:8701"),
            ("node-1:http", "not an address, because its port", "write node-1:8701"),
            ("node-1:87011", "not an address, because its port", "at most 65535"),
            (":8702", "not an address, because it has no host", "write 127.0.0.1:8702"),
            ("8702", "not an address, because it has no host", "write 127.0.0.1:8702"),
            ("::1", "not an address, because it has no port", "write [::1]:8701"),
            ("[::1]", "not an address, because it has no port", "write [::1]:8701"),
        ] {
            let refused = addresses(&["a:1", written]).expect_err(written).to_string();
            let parts = [&format!("`{written}`"), problem, remedy];
            assert!(parts.iter().all(|part| refused.contains(*part)), "{parts:?} in {refused}");
        }
    }
}

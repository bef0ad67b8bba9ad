//! Parsers for option values.

use atomix::Right;
pub(crate) use atomix_service::internal::values::{address, addresses, duration, http_address, kind, size};

/// Parses a comma-separated list of permissions, such as `write,own`.
pub(crate) fn rights(text: &str) -> Result<Box<[Right]>, String> {
    let right = |name: &str| {
        let right = Right::ALL.into_iter().find(|right| right.name().eq_ignore_ascii_case(name.trim()));
        let all = Right::ALL.map(Right::name).join(", ");
        right.ok_or_else(|| format!("`{name}` is not a permission: choose from {all}"))
    };
    text.split(',').map(right).collect()
}

/// Parses a server's ID or address.
pub(super) fn server_name(text: &str) -> Result<String, String> {
    let neither = |why| if text.contains(':') { why } else { format!("it is not a server ID, and {why}") };
    text.trim().parse().map(|id: u64| id.to_string()).or_else(|_| address(text).map_err(neither))
}

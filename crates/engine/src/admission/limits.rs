//! Enforces the limits on each client's connections, sessions and requests (A4).
//!
//! Usage is tracked in one *account* for each client name, or for each host if the client has no name.

use std::sync::Arc;

use atomix_protocol::access::{Denial, Limit};
use atomix_protocol::handshake::RefusalReason;
use atomix_protocol::{ClientId, LinkId, SessionId};
use bytes::Bytes;

use crate::admission::access;
use crate::admission::origin::{Origin, TransportIdentity};
use crate::connections::spares;
use crate::node::Node;
use crate::node::accounts::{Amounts, Rate};
use crate::node::lending::HasState;

/// The number of connections that are reserved for servers, so that a flood of clients can't cut the servers
/// off from each other.
const LINKS_OF_SERVERS: u64 = 64;
/// The prefix of the rejections that an overloaded server sends before it has read a handshake.
// Other versions match on this text, so never reword it.
pub(crate) const OVERLOADED: &str = "too many connections";
/// The approximate number of bytes that a log entry needs in addition to its command's body.
const ENTRY_BYTES: usize = 64;
/// The maximum size of a command that can be treated as releasing something, such as a lock. These commands
/// have a separate rate limit.
const RELEASE_BYTES: usize = 32;
/// Like `RELEASE_BYTES`, but for a session that a gateway opened for one of its callers. The limit is higher
/// because these commands also contain the session key, a path, and possibly a task's error message.
const DELEGATED_RELEASE_BYTES: usize = 2 << 10;

fn max_links(node: &Node) -> u64 {
    let limit = Limit::AllConnections;
    node.options.limits.get(&limit).copied().unwrap_or(limit.default_value())
}

/// Returns whether the default limits apply to the client on a connection. For compatibility with the first
/// release, they don't apply if there is neither TLS nor an ACL.
fn has_default_limits(node: &Node, id: LinkId) -> bool {
    node.rules().is_some() || node.links.link(id).is_some_and(|link| link.origin.has_role())
}

/// Returns whether any per-client limit applies to the client on a connection.
pub(crate) fn has_limits(node: &Node, id: LinkId) -> bool {
    let is_of_clients = |limit: &Limit| *limit != Limit::AllConnections && !limit.is_quota();
    node.options.limits.keys().any(is_of_clients) || has_default_limits(node, id)
}

/// Returns the value of `limit` for the client on a connection, or `None` if the client is unlimited.
fn limit_of(node: &Node, id: LinkId, limit: Limit) -> Option<u64> {
    if let Some(configured) = node.options.limits.get(&limit) {
        return Some(*configured);
    }
    if !has_default_limits(node, id) {
        return None;
    }
    Some(match limit {
        // A single client must not be able to use up all of the server's connections.
        Limit::Connections => limit.default_value().min(max_links(node) / 4 * 3),
        _ => limit.default_value(),
    })
}

/// Checks that `amount` doesn't exceed `limit`, and counts and reports the rejection if it does.
fn within(node: &mut Node, id: LinkId, limit: Limit, amount: u64) -> Result<(), Limit> {
    let is_exceeded = limit_of(node, id, limit).is_some_and(|max| amount > max);
    let checked = node.accounts.check(limit, is_exceeded);
    checked.inspect_err(|limit| access::report_denial(node, id, Denial::Limit(*limit)))
}

/// Returns whether a client is still within its share of a budget that is common to all clients (W3).
///
/// `own` is the client's current usage, and `total` is the usage of all clients including this request. The
/// client may not use more than remains free for the others.
pub(crate) fn has_share(own: usize, total: usize, budget: usize) -> bool {
    total + own <= budget
}

/// Returns whether the server has reached its connection limit. Closes spare connections first if that frees
/// up capacity.
pub(crate) fn is_full(node: &mut Node) -> bool {
    has_more_links_than(node, max_links(node).saturating_sub(1))
}

/// Returns whether the connections reserved for servers are being used. Closes spare connections first if
/// that frees up capacity.
pub(crate) fn is_near_link_limit(node: &mut Node) -> bool {
    has_more_links_than(node, links_for_clients(node))
}

fn links_for_clients(node: &Node) -> u64 {
    max_links(node) - LINKS_OF_SERVERS.min(max_links(node) / 4)
}

/// Closes spare connections until at most `max` connections remain (S18). If that isn't possible, counts a
/// rejection and returns `true`.
fn has_more_links_than(node: &mut Node, max: u64) -> bool {
    while node.links.len() > max && spares::close_one(node, None) {}
    node.accounts.check(Limit::AllConnections, node.links.len() > max).is_err()
}

/// Returns whether there is enough capacity to keep a connection open as a spare.
///
/// An eighth of each limit is kept free, so that spares don't keep displacing each other, and so that the
/// transport doesn't drop a burst of new connections.
pub(crate) fn has_capacity_for_spare(node: &Node, id: LinkId) -> bool {
    let leaves_room = |used: u64, max: u64| used <= max - max.div_ceil(8);
    let own = node.accounts.used(&node.account_of(id)).connections;
    leaves_room(node.links.len(), links_for_clients(node))
        && limit_of(node, id, Limit::Connections).is_none_or(|max| leaves_room(own, max))
}

/// Records who is on the other end of a new connection, and enforces the connection limits.
///
/// The account may exceed its limit by `LINKS_OF_SERVERS` at this point. Until the handshake arrives, the
/// other end could be a server that shares its host with a client that has reached its limit.
pub(crate) fn on_identified(node: &mut Node, id: LinkId, origin: Origin) {
    let Some(link) = node.links.link_mut(id) else { return };
    let is_client =
        matches!(origin.transport_identity, TransportIdentity::Client(_) | TransportIdentity::Missing);
    let is_accepted = link.dialed.is_none();
    link.origin = origin;
    if is_client && is_near_link_limit(node) {
        node.refuse(id, RefusalReason::Busy, "too many clients");
    } else if is_accepted && count_connection(node, id, LINKS_OF_SERVERS).is_err() {
        node.refuse(id, RefusalReason::Busy, &format!("{OVERLOADED} from this client"));
    }
}

/// Adds a connection to its client's connection count. If that puts the client over its limit, closes the
/// client's spare connections, and fails if the client is still more than `extra` connections over.
pub(crate) fn count_connection(node: &mut Node, id: LinkId, extra: u64) -> Result<(), Limit> {
    node.release_connection(id);
    let Some(link) = node.links.link_mut(id) else { return Ok(()) };
    let account = link.origin.name().map_or_else(|| link.origin.host.clone(), Arc::from);
    node.accounts.add(&account, Amounts::connection());
    node.accounts.sweep(node.now);
    link.account = Some(account.clone());
    let max = limit_of(node, id, Limit::Connections).unwrap_or(u64::MAX);
    while node.accounts.used(&account).connections > max && spares::close_one(node, Some(&account)) {}
    within(node, id, Limit::Connections, node.accounts.used(&account).connections.saturating_sub(extra))
}

/// Checks that `bytes` more don't put the client over its limit on bytes in flight. A request of any size is
/// allowed if the client has nothing else in flight.
pub(crate) fn check_bytes(node: &mut Node, id: LinkId, bytes: usize) -> Result<(), Limit> {
    match node.accounts.used(&node.account_of(id)).bytes {
        0 => Ok(()),
        used => within(node, id, Limit::BytesInFlight, used + bytes as u64),
    }
}

fn check_rate(node: &mut Node, id: LinkId, rate: Rate, bytes: usize) -> Result<(), Limit> {
    let Some(per_second) = limit_of(node, id, Limit::LogRate) else { return Ok(()) };
    let is_paid = node.accounts.pay(node.now, &node.account_of(id), rate, bytes as u64, per_second);
    node.accounts
        .check(Limit::LogRate, !is_paid)
        .inspect_err(|limit| access::report_denial(node, id, Denial::Limit(*limit)))
}

/// Checks whether a client may open a session, and returns the owner to record in the log entry.
pub(crate) fn check_session(
    node: &mut Node,
    state: HasState,
    id: LinkId,
    client: ClientId,
) -> Result<String, Limit> {
    let account = node.account_of(id);
    let max = limit_of(node, id, Limit::Sessions);
    // Replacing a session of the same account doesn't increase the account's number of sessions.
    let adds = node.table.get(state).principal(client) != Some(&*account);
    let more = node.accounts.used(&account).sessions + u64::from(adds);
    within(node, id, Limit::Sessions, node.table.get(state).count_of(&account) as u64 + more)?;
    check_rate(node, id, Rate::Overhead, 2 * ENTRY_BYTES)?;
    Ok(if max.is_none() && account.starts_with('@') { String::new() } else { account.to_string() })
}

/// Checks a command against its client's limits. `body` is `None` for a skip, which is an empty command that
/// a client sends to use up the sequence number of a rejected command (S4).
///
/// Returns the amounts to charge to the client's account until the command is applied, if any.
pub(crate) fn check_command(
    node: &mut Node,
    state: HasState,
    id: LinkId,
    session: SessionId,
    body: Option<&Bytes>,
) -> Result<Option<Amounts>, Limit> {
    let Some(body) = body else {
        return check_rate(node, id, Rate::Overhead, ENTRY_BYTES).map(|()| None);
    };
    let bytes = ENTRY_BYTES + body.len();
    // Releases have a separate rate limit, so that a client's heavy writes can't delay its release of a lock.
    let is_delegated = body.first() == Some(&atomix_protocol::tags::DELEGATION);
    if body.len() <= if is_delegated { DELEGATED_RELEASE_BYTES } else { RELEASE_BYTES }
        && node.machine.get(state).access().is_some_and(|access| access.is_for_readers(session, body))
    {
        return check_rate(node, id, Rate::Overhead, bytes).map(|()| None);
    }
    let mut amounts = Amounts::bytes(bytes);
    let name = access::name_at(node, id);
    if let Some(usage) = node.machine.get(state).access().and_then(|access| access.usage(name, session, body))
    {
        // Also count the requests to open a resource that are logged but not applied yet.
        let logged = node.accounts.used(&node.account_of(id));
        if let Some(handles) = usage.handles {
            within(node, id, Limit::Handles, handles + logged.handles + 1)?;
            amounts.handles = 1;
        }
        if let Some(resources) = usage.resources {
            within(node, id, Limit::Resources, resources + logged.resources + 1)?;
            amounts.resources = 1;
        }
    }
    check_bytes(node, id, bytes)?;
    check_rate(node, id, Rate::Commands, bytes)?;
    Ok(Some(amounts))
}

//! Access control for handshakes, requests, events and joining servers.
//!
//! [`authorize`] checks an action against the ACL rules. This module also verifies that a server's
//! certificate matches the identity that the server claims.

use atomix_protocol::access::{ANONYMOUS, AccessToken, Denial};
use atomix_protocol::change::NewMember;
use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::handshake::{RefusalReason, Role};
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::relay::Destination;
use atomix_protocol::{ClientId, Incarnation, LinkId, Member, ServerId};
use atomix_session::{Access, Action};

use crate::admission::origin::{Origin, SERVER, TransportIdentity};
use crate::members::retired;
use crate::node::Node;
use crate::node::lending::HasState;
use crate::node::links::LinkStage;
use crate::output::Notice;
use crate::reports::audit;

/// The warning for a server that other machines can reach with neither TLS nor ACL rules.
// Other versions match on "warning: " and take the remedy from after the last ": ", so keep both.
const OPEN: &str = "warning: neither TLS nor access rules are configured, so any process that can reach \
    this server can read, change and delete all data: set up TLS, or listen only on loopback";
/// The warning for a server that has ACL rules, but that other machines can reach without TLS.
// Other versions match on "warning: " and take the remedy from after the last ": ", so keep both.
const UNENCRYPTED: &str = "warning: TLS is not configured, so tokens are sent unencrypted and any process \
    that can reach this server can pose as a cluster member: set up TLS";

/// Returns the action that must be authorized before the server handles a request. Commands, queries and
/// `Attach` requests are checked a second time later, against the resources that they involve.
pub(crate) fn action_of(request: &ClientRequest) -> Action<'static> {
    match request {
        ClientRequest::Manage(_)
        | ClientRequest::Backup(_)
        | ClientRequest::BackupReport
        | ClientRequest::Upgrade(_)
        | ClientRequest::Skip(_) => Action::Manage,
        // The settings list the superusers.
        ClientRequest::Setup => Action::Manage,
        // This makes the server dial an arbitrary address, as a manager can also do by adding a member.
        ClientRequest::Relay(Destination::Newcomer(_)) => Action::Manage,
        ClientRequest::Seen(_)
        | ClientRequest::Introduction(_)
        | ClientRequest::Relay(_)
        | ClientRequest::Spare
        | ClientRequest::Open(_)
        | ClientRequest::Attach(_)
        | ClientRequest::Command(_)
        | ClientRequest::Query(..)
        | ClientRequest::KeepAlive(_)
        | ClientRequest::Acknowledge { .. }
        | ClientRequest::Close
        | ClientRequest::Status
        | ClientRequest::Counters => Action::Connect,
    }
}

/// Checks whether the other end of a connection may perform `action`, and counts and reports a denial (A1).
pub(crate) fn authorize(node: &mut Node, id: LinkId, action: Action<'_>) -> Result<(), Denial> {
    let origin = &node.links.link(id).ok_or(Denial::Anonymous)?.origin;
    let allows = |name: &str| allows(node, name, action);
    let denial = match (&origin.transport_identity, origin.name()) {
        // Members may do everything, because they can already hold a copy of all data and vote.
        (TransportIdentity::Server(_), _) if is_member(node, origin) => return Ok(()),
        (TransportIdentity::Server(_), _) => Denial::NotAMember,
        (_, Some(name)) if allows(name) => return Ok(()),
        (_, Some(_)) => Denial::Forbidden,
        // A client with an unknown token doesn't fall back to the permissions of anonymous clients.
        (_, None) if origin.token.is_some() => Denial::UnknownToken,
        (TransportIdentity::Plain, None) if allows(ANONYMOUS) => return Ok(()),
        (_, None) => Denial::Anonymous,
    };
    node.stats.denied += 1;
    let missing = missing_right(node, id, action, denial);
    // Tell the client which permission it is missing, but only if it has a session. Other clients don't
    // expect this frame and don't need it, because their requests can only be missing `manage` at `/`.
    if let Some(missing) = &missing
        && matches!(action, Action::Command(..) | Action::Query(..) | Action::Events(_))
    {
        node.respond(id, ClientResponse::MissingRight(missing.clone().into()));
    }
    report(node, id, denial, missing);
    Err(denial)
}

/// Returns the permission that a denied client is missing. Returns `None` if the client was denied because it
/// has no valid identity.
fn missing_right(node: &Node, id: LinkId, action: Action<'_>, denial: Denial) -> Option<MissingRight> {
    let is_plain = matches!(node.links.link(id)?.origin.transport_identity, TransportIdentity::Plain);
    let has_name = denial == Denial::Forbidden || (denial == Denial::Anonymous && is_plain);
    node.rules().filter(|_| has_name)?.missing_right(name_at(node, id), action)
}

fn allows(node: &Node, client: &str, action: Action<'_>) -> bool {
    let Some(rules) = node.rules() else { return true };
    rules.allows(client, action) || is_superuser(node, client)
}

fn is_superuser(node: &Node, client: &str) -> bool {
    node.options.superusers.iter().any(|superuser| superuser == client)
}

/// Returns the ACL rules that restrict the named client. Returns `None` if there are no rules, or if the
/// client is a server or a superuser.
pub(crate) fn rules_for<'a>(node: &'a Node, client: &str) -> Option<&'a dyn Access> {
    let rules = node.rules()?;
    if is_exempt(node, client) { None } else { Some(rules) }
}

/// Returns whether the named client is a server or a superuser, to whom no ACL rules apply.
pub(crate) fn is_exempt(node: &Node, client: &str) -> bool {
    client.starts_with(SERVER) || is_superuser(node, client)
}

/// Returns the name under which the ACL rules refer to the client on a connection.
pub(crate) fn name_at(node: &Node, id: LinkId) -> &str {
    node.links.link(id).and_then(|link| link.origin.name()).unwrap_or(ANONYMOUS)
}

/// Returns whether a server certificate names a cluster member or this server itself (A6). Always returns
/// `true` if this server has no cluster yet, because there is nothing to protect.
fn is_member(node: &Node, origin: &Origin) -> bool {
    let Some(used) = node.configuration() else { return true };
    // An uncommitted removal can still be undone, so members of the committed configuration count too.
    let mut members = [used].into_iter().chain(&node.roster.committed).flat_map(|known| &known.members);
    let is_own = |name: &str| node.options.certificate.server_names().any(|own| own == name);
    origin.server_names().any(is_own)
        || members.any(|member| origin.fits(Some(member.id), Some(&member.peer_address)))
}

/// Returns the reason to reject a joining server whose certificate belongs to a removed member (A6). Such a
/// server may still join if it presents a token with the `manage` permission.
fn retirement(node: &Node, origin: &Origin) -> Option<String> {
    let name = origin.server_names().find(|name| retired::is_retired(node, name))?;
    let client = origin.token.as_ref().and_then(|(_, client)| client.as_deref());
    if is_member(node, origin) || client.is_some_and(|client| allows(node, client, Action::Manage)) {
        return None;
    }
    Some(format!(
        "the certificate was issued to {name}, which has left the cluster. Add the server with `atomix \
         member add`, or give it a manager's token"
    ))
}

pub(crate) fn report_denial(node: &mut Node, id: LinkId, denial: Denial) {
    report(node, id, denial, None);
}

fn report(node: &mut Node, id: LinkId, denial: Denial, missing: Option<MissingRight>) {
    let Some(origin) = node.links.link(id).map(|link| &link.origin) else { return };
    let client = origin.name().unwrap_or(ANONYMOUS).into();
    let host = origin.host.trim_start_matches('@').into();
    node.notice(Notice::Denied { client, host, denial, missing });
}

/// Checks whether the client on a connection may use or replace the session that has the given client ID.
///
/// A session belongs to the name under which it was opened. If it was opened without a name, presenting its
/// key is enough, because its client may have been given a name since then.
pub(crate) fn authorize_owner(
    node: &mut Node,
    state: HasState,
    id: LinkId,
    client: ClientId,
    has_key: bool,
) -> Result<(), Denial> {
    let name = node.links.link(id).and_then(|link| link.origin.name());
    let is_own = match node.table.get(state).principal(client) {
        None => true,
        // An owner that is empty, or is `@` followed by a host, means that an anonymous client opened the
        // session.
        Some(owner) if owner.is_empty() || owner.starts_with('@') => has_key || name.is_none(),
        Some(owner) => name == Some(owner),
    };
    // Using or replacing another client's session requires the `manage` permission.
    authorize(node, id, if is_own { Action::Connect } else { Action::Manage })?;
    if !is_own {
        let owner = node.table.get(state).principal(client).unwrap_or_default();
        audit::report(node, id, "session-take", format!("a session of {owner}"), "allowed".into());
    }
    Ok(())
}

/// Checks a connection's certificate against what its handshake claims, and returns the reason if they don't
/// match (A3).
pub(crate) fn certificate_mismatch(
    node: &Node,
    id: LinkId,
    role: Role,
    server: Option<ServerId>,
    directory: Incarnation,
) -> Option<String> {
    let origin = &node.links.link(id)?.origin;
    if origin.cluster.zip(node.configuration()).is_some_and(|(named, ours)| named != ours.cluster) {
        return Some("the certificate was issued for a different cluster".into());
    }
    // A restored server makes an exception and accepts the certificates of removed members. Otherwise it
    // would be stuck: it can't become the leader until the listed servers report that they are empty, and an
    // operator can't add those servers back until there is a leader.
    let lacks_address = |member: &Member| member.peer_address.as_str().is_empty();
    let is_restored = node.configuration().is_some_and(|ours| ours.members.iter().any(lacks_address));
    if role == Role::Peer
        && server.is_none()
        && !is_restored
        && let Some(detail) = retirement(node, origin)
    {
        return Some(detail);
    }
    let record =
        server.and_then(|server| node.record(server)).filter(|record| record.incarnation == directory);
    // Reject a server ID that the cluster hasn't assigned yet, unless this server's log is behind. In that
    // case, the ID may belong to a new member that this server needs in order to catch up.
    let is_unassigned =
        server.zip(node.configuration()).is_some_and(|(server, ours)| server.0 >= ours.next_server_id);
    if is_unassigned && origin.has_role() && node.is_current() {
        return Some("the certificate has a server ID that the cluster hasn't assigned yet".into());
    }
    let address = record.map(|record| &record.peer_address);
    if role == Role::Client || origin.fits(server, address) {
        return None;
    }
    Some(match (&origin.transport_identity, server) {
        (TransportIdentity::Server(_), Some(server)) => format!(
            "the certificate isn't valid for server {server}. It must contain either that server ID or \
             the server's recorded address. If the server has moved, the certificate also needs the new \
             address"
        ),
        _ => "a server must present a server certificate".into(),
    })
}

pub(crate) fn refuse_certificate(node: &mut Node, id: LinkId, detail: &str) {
    node.stats.denied += 1;
    node.refuse(id, RefusalReason::NotAMember, detail);
}

/// Returns whether a server that has no ID yet may join. If not, closes its connection.
pub(crate) fn admits_joiner(node: &mut Node, id: LinkId, joining: &NewMember) -> bool {
    // Only the leader can add a member, so only the leader checks. Other servers may have outdated ACL rules
    // and server IDs.
    if !node.is_established() {
        return true;
    }
    let Some(configuration) = node.configuration() else { return true };
    let added = configuration.member_by_incarnation(joining.incarnation).map(|member| member.id);
    let next = added.unwrap_or(ServerId(configuration.next_server_id));
    let address = &joining.peer_address;
    let certificate_fits =
        node.links.link(id).is_some_and(|link| link.origin.fits(Some(next), Some(address)));
    if !certificate_fits {
        let detail =
            format!("the certificate contains neither the address {address} nor the server ID {next}");
        refuse_certificate(node, id, &detail);
        return false;
    }
    let Some(origin) = node.links.link(id).map(|link| &link.origin) else { return true };
    if let Some(detail) = retirement(node, origin) {
        refuse_certificate(node, id, &detail);
        return false;
    }
    // With TLS, the CA already admitted the server by issuing its certificate. Without TLS, the server needs
    // the `manage` permission.
    if !origin.has_role()
        && let Err(denial) = authorize(node, id, Action::Manage)
    {
        node.refuse(id, RefusalReason::NotAMember, &denial.to_string());
        return false;
    }
    true
}

/// Handles the access token that the other end sends before its handshake.
pub(crate) fn on_token(node: &mut Node, id: LinkId, token: AccessToken) {
    let Some(link) = node.links.link(id) else { return };
    if link.origin.token.is_some() || token.expose().len() > AccessToken::LONGEST {
        return node.refuse(
            id,
            RefusalReason::WrongRole,
            "the token is too long, or more than one token was sent",
        );
    }
    let name = node.access().and_then(|access| access.client_of(&token)).map(Into::into);
    if let Some(link) = node.links.link_mut(id) {
        link.origin.token = Some((token, name));
    }
}

/// Tells a client why it was denied, and closes its connection (A2).
///
/// A client gives up when it receives a denial. If this server's ACL rules may be outdated, it therefore
/// sends an ordinary rejection instead, so that the client retries.
pub(crate) fn deny(node: &mut Node, id: LinkId, denial: Denial) {
    let Some(link) = node.links.link(id) else { return };
    let is_greeting = matches!(link.stage, LinkStage::Greeting);
    let is_sure = matches!(denial, Denial::Limit(_)) || node.is_current();
    let detail = format!("{denial}; {}", Denial::UNCONFIRMED);
    if is_sure {
        node.respond(id, ClientResponse::Denied(denial));
        node.close(id);
    } else if is_greeting {
        node.refuse(id, RefusalReason::Busy, &detail);
    } else {
        node.refuse_and_close(id, &detail);
    }
}

/// Returns a warning if other machines can reach this server without TLS.
pub(crate) fn exposure(node: &Node) -> Option<&'static str> {
    if !node.options.exposed {
        return None;
    }
    Some(if node.rules().is_some() { UNENCRYPTED } else { OPEN })
}

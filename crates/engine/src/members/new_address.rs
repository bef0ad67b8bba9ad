//! Decides when the leader records a member's new address (I8).
//!
//! Recording an address makes every server drop its connection to the old one. While the old address works, the
//! leader therefore waits until every responding voter has reached the member at the new one. Once the old address
//! is gone, there is nothing left to protect, and it is enough that the leader reaches the member.

use core::time::Duration;

use atomix_protocol::address_report::Reach;
use atomix_protocol::{Address, LinkId, ServerId};

use super::presence::Presences;
use crate::connections::address_checks::AddressCheck;
use crate::node::Node;
use crate::output::Notice;

/// How long an address check runs before the leader tells the operator what it is waiting for. A successful
/// check finishes sooner than this.
const EXPLAIN_AFTER: Duration = Duration::from_secs(4);
/// The minimum time that the leader waits before it records a new address that a voter is able to check but
/// hasn't confirmed. A voter that depends on the old address needs this time to reconnect to the restarted
/// member and tell the leader.
const OVERRULE_AFTER: Duration = Duration::from_secs(2);
/// How many consecutive attempts to reach the old address must fail before the leader considers it gone, if
/// the leader still has a connection through it. An open connection survives the deletion of a DNS name, but
/// one failed attempt may only mean that a DNS server was briefly down.
const FAILURES_WHILE_CONNECTED: u32 = 5;

/// What the leader does about a new address for now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Record,
    Wait,
    /// The leader itself has left its recorded address, and not every voter confirmed the new one. It can't tell
    /// whether it is reachable, so another leader has to decide.
    LeaveToSuccessor,
}

/// A responding voter that hasn't confirmed the new address.
struct Objection {
    voter: ServerId,
    reach: Reach,
    uses_recorded_address: bool,
}

/// Handles a member's report of a new address, and returns what this server should do. A follower only tells
/// the leader what it found, and always returns `Wait`.
///
/// `link` is the connection that the report arrived on, or `None` if this leader is the member.
pub(super) fn check(
    node: &mut Node,
    presences: &Presences,
    server: ServerId,
    link: Option<LinkId>,
    advertised: &Address,
) -> Decision {
    let Some(recorded) = node.record(server).map(|record| record.peer_address.clone()) else {
        return Decision::Wait;
    };
    let peer = link.and_then(|link| node.links.peer(link));
    let process = peer.map_or(node.options.boot_nonce, |peer| peer.boot_nonce);
    let mut check = AddressCheck::take(node, server, process, recorded, advertised);
    // A server often can't connect to its own public address, so the leader doesn't try.
    if link.is_some() && (node.leads() || node.server().is_some_and(|own| voters(node).contains(&own))) {
        check.advertised.start(node);
    }
    let decision = if node.is_established() {
        check.recorded.start(node);
        decide(node, presences, &mut check, link)
    } else {
        check.explanation = None;
        check.report_to_leader(node);
        Decision::Wait
    };
    node.roster.address_checks.insert(server, check);
    decision
}

fn decide(
    node: &mut Node,
    presences: &Presences,
    check: &mut AddressCheck,
    link: Option<LinkId>,
) -> Decision {
    let objections = objections(node, presences, check);
    let Some(objection) = objections.iter().min_by_key(|objection| objection.reach == Reach::Pending) else {
        check.explanation = None;
        // For the leader's own address, require a confirmation too. If the leader just lost all other voters,
        // there are no objections, but nobody has reached the new address either.
        let is_confirmed = link.is_some() || check.has_confirmation(node.now);
        return if is_confirmed { Decision::Record } else { Decision::Wait };
    };
    let is_connected = check.own_report(node).uses_recorded_address;
    let failures_needed = if is_connected { FAILURES_WHILE_CONNECTED } else { 1 };
    let has_left = check.recorded.failures_in_a_row >= failures_needed;
    let would_lose_connection = objections.iter().any(|objection| objection.uses_recorded_address);
    let is_reached = check.advertised.last == Reach::Confirmed
        || link.is_some_and(|link| is_connected_at(node, link, &check.advertised.address));
    let awaits_reports = node.now.since(check.started) < OVERRULE_AFTER;
    if has_left && is_reached && !would_lose_connection && !awaits_reports {
        check.explanation = None;
        return Decision::Record;
    }
    if node.now.since(check.started) >= EXPLAIN_AFTER {
        let explanation = explain(node, check, link, objection);
        if check.explanation.as_ref() != Some(&explanation) {
            node.notice(Notice::AddressKept(explanation.clone()));
            check.explanation = Some(explanation);
        }
    }
    let is_final = objection.reach != Reach::Pending || check.explanation.is_some();
    if link.is_none() && has_left && is_final { Decision::LeaveToSuccessor } else { Decision::Wait }
}

/// Returns the voters of the configuration, including those that a change in progress removes.
fn voters(node: &Node) -> Vec<ServerId> {
    let Some(configuration) = node.configuration() else { return Vec::new() };
    configuration.voters().chain(configuration.outgoing_voters.iter().flatten().copied()).collect()
}

fn objections(node: &Node, presences: &Presences, check: &AddressCheck) -> Vec<Objection> {
    let own_report = check.own_report(node);
    let is_leader = |voter| node.server() == Some(voter);
    // Count a voter whose connection only just broke. Otherwise, a brief interruption would make the leader
    // record the address without that voter's confirmation.
    let responds = |voter| is_leader(voter) || node.peers.reaches(voter) || presences.of(node, voter).is_up();
    let voters = voters(node).into_iter().filter(|voter| *voter != check.server && responds(*voter));
    let findings = voters.map(|voter| {
        let report = if is_leader(voter) { Some(&own_report) } else { check.report_of(voter, node.now) };
        Objection {
            voter,
            reach: report.map_or(Reach::Pending, |report| report.reach),
            uses_recorded_address: report.is_some_and(|report| report.uses_recorded_address),
        }
    });
    findings.filter(|finding| finding.reach != Reach::Confirmed).collect()
}

/// Returns whether this server's outgoing connection to the member on `link` was dialed at `advertised`, and
/// the member's certificate is valid for that address. A connection to a seed also counts, because the seed
/// may be an alias for that address.
pub(super) fn is_connected_at(node: &Node, link: LinkId, advertised: &Address) -> bool {
    let Some(record) = node.links.peer(link).and_then(|peer| node.record(peer.server)) else { return false };
    let dialed = node.peers.outgoing.get(&record.id).and_then(|id| node.links.link(*id)?.dialed.as_ref());
    let is_new_seed = |dialed: &Address| {
        node.options.autopilot.is_some()
            && node.options.join.contains(dialed)
            && *dialed != record.peer_address
    };
    dialed.is_some_and(|dialed| dialed == advertised || is_new_seed(dialed))
        && has_certificate_for(node, link, record.id, advertised)
}

fn has_certificate_for(node: &Node, link: LinkId, server: ServerId, address: &Address) -> bool {
    node.links.link(link).is_some_and(|link| link.origin.fits(Some(server), Some(address)))
}

fn explain(node: &Node, check: &AddressCheck, link: Option<LinkId>, objection: &Objection) -> String {
    let (server, new, old) = (check.server, &check.advertised.address, &check.recorded.address);
    let address = node.record(objection.voter).map(|record| record.peer_address.as_str()).unwrap_or_default();
    let voter = format!("server {} ({address})", objection.voter);
    // TLS rejects a certificate with the wrong name before the engine sees it, so that looks like a failed connection.
    let lacks_name = link.is_some_and(|link| !has_certificate_for(node, link, server, new));
    let reach = if lacks_name { Reach::WrongCertificate } else { objection.reach };
    let reason = match reach {
        Reach::WrongCertificate => {
            "the server's certificate isn't valid for the new address. Issue a certificate that covers \
             both addresses"
                .into()
        }
        Reach::OtherServer => format!(
            "{voter} reached a different server at the new address. Advertise an address that points only \
             to server {server}"
        ),
        Reach::Unreachable => format!(
            "{voter} can't connect to the new address. Check `advertise`, DNS, firewalls and, with TLS, the names in the certificate"
        ),
        Reach::Pending | Reach::Confirmed => {
            format!(
                "{voter} hasn't confirmed the new address yet. Check the network between these two servers"
            )
        }
    };
    format!(
        "server {server} advertises {new}, but the cluster is still using the old address {old} because \
         {reason}. Until the new address is recorded, keep the old one in DNS and in the certificate"
    )
}

/// Returns this server's status notices about new addresses that the configuration doesn't record yet.
pub(crate) fn notices(node: &Node) -> Vec<String> {
    let checks =
        node.roster.address_checks.values().filter(|check| node.leads() && check.is_active(node.now));
    let explained: Vec<_> =
        checks.filter_map(|check| Some((check.server, check.explanation.clone()?))).collect();
    let is_own_explained = explained.iter().any(|(server, _)| node.server() == Some(*server));
    let own = own_notice(node).filter(|_| !is_own_explained);
    own.into_iter().chain(explained.into_iter().map(|(_, explanation)| explanation)).collect()
}

fn own_notice(node: &Node) -> Option<String> {
    let old = &node.configuration()?.member(node.server()?)?.peer_address;
    let new = &node.options.address;
    if old == new {
        return None;
    }
    // `atomix member list` prints this notice, and scripts search that output for the word "voter", so avoid it.
    let outlook = "The leader will record the new address once the other servers have reached this one \
        there. If that takes more than a few seconds, the leader's status and `atomix doctor` will explain why";
    Some(format!("this server has moved from {old} to {new}. {outlook}"))
}

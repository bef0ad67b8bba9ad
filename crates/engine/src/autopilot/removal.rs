//! Tells a removed server whether it may join again. After an automatic removal it may, but not after an
//! operator's.
//!
//! The log records only the removals by operators. They are rare, while each deployment may cause many automatic
//! ones.
//!
//! The leader of a copy of the cluster gives the same verdict. So a server acts on it only with further evidence.

use core::time::Duration;

use atomix_protocol::change::{Change, ChangeRefused};
use atomix_protocol::feature::Record;
use atomix_protocol::handshake::{Hello, Refusal, RefusalReason, Role};
use atomix_protocol::session::{RaiseLevel, SessionEntry};
use atomix_protocol::{Address, Configuration, Incarnation, LocalTime};

use super::standing;
use crate::connections::identity::WAS_REMOVED;
use crate::connections::refusal_texts::{self, ADD_AGAIN};
use crate::node::Node;
use crate::output::StopReason;

// Released servers could not read a new `RefusalReason`, so these texts carry the cause instead.
// Other versions match on this text, so never reword it.
const AUTOMATIC: &str = "the leader has removed this member, because it was gone or has left";
// Other versions match on this text, so never reword it.
const BY_OPERATOR: &str = "an operator has removed this member";
// Other versions match on this text, so never reword it.
const REFERRAL: &str = "; the leader is at ";

/// Time for which a refusal counts. A refused server dials again much sooner.
const REFUSAL_TIME: Duration = Duration::from_secs(3);
/// Time for which a verdict with weak evidence must last: a multiple of `replace_after`. A leader waits as long
/// before it removes a silent member.
const WEAK_EVIDENCE_WAIT_FACTOR: u32 = 10;

/// The unbroken series of refusals from one address, while this server is stranded.
#[derive(Debug)]
pub(crate) struct RejectionStreak {
    since: LocalTime,
    last: LocalTime,
}

fn name_of(directory: Incarnation) -> String {
    Record::Removed.name(&format!("{:x}", directory.0))
}

/// Logs the removals in an operator's change, ahead of its configuration. If that is lost, the record makes a
/// later automatic removal look like the operator's.
pub(crate) fn record(node: &mut Node, change: &Change) -> Result<(), ChangeRefused> {
    let is_needed = node.options.autopilot.is_some() || node.roster.profiles.values().any(Option::is_some);
    let (Some(raft), Some(decided_in)) = (node.raft.as_ref().filter(|_| is_needed), node.leads_in) else {
        return Ok(());
    };
    if raft.plan(node.now, change).refused.is_some() {
        return Ok(());
    }
    let removed = change.remove.iter().filter_map(|server| raft.configuration().member(*server));
    for kind in removed.map(|member| name_of(member.incarnation)).collect::<Vec<_>>() {
        let entry = SessionEntry::RaiseLevel(RaiseLevel { kind, level: 1, decided_in });
        node.propose(entry.encode(), Some(decided_in)).map_err(|_| ChangeRefused::Busy)?;
    }
    Ok(())
}

/// Returns the refusal for the handshake of a removed server, if this leader is sure of the removal (U4).
pub(crate) fn verdict(node: &Node, hello: &Hello) -> Option<String> {
    let raft = node.raft.as_ref().filter(|_| node.options.autopilot.is_some() && node.is_established())?;
    let configuration = raft.configuration();
    // The record of the removal is applied only with its configuration.
    let is_applied = configuration.index <= raft.applied_index();
    if !is_removed(configuration, hello) || !is_applied {
        return None;
    }
    let cause = if node.levels.agreed(&name_of(hello.incarnation)) > 0 { BY_OPERATOR } else { AUTOMATIC };
    Some(format!("{cause}{ADD_AGAIN}"))
}

/// Returns whether a handshake is that of a former member.
fn is_removed(configuration: &Configuration, hello: &Hello) -> bool {
    let is_unlisted = match hello.server {
        Some(server) => server.0 < configuration.next_server_id && configuration.member(server).is_none(),
        // The server knows of its removal, and no longer has an id.
        None => configuration.member_by_incarnation(hello.incarnation).is_none(),
    };
    is_unlisted && hello.role == Role::Peer && hello.cluster == Some(configuration.cluster)
}

/// Adds the leader's address to a follower's refusal of a removed server. Only the leader gives a verdict, and it may
/// have joined after that server has left.
pub(crate) fn with_referral(node: &Node, hello: &Hello, detail: String) -> String {
    let configuration = node.configuration().filter(|configuration| is_removed(configuration, hello));
    let leader = configuration.and_then(|configuration| configuration.member(node.known_leader()?));
    let is_managed = |server| node.roster.profiles.get(&server).is_some_and(Option::is_some);
    match leader.filter(|leader| node.options.autopilot.is_some() || is_managed(leader.id)) {
        Some(leader) => format!("{detail}{REFERRAL}{}", leader.peer_address),
        None => detail,
    }
}

/// Dials the leader that a refusal from `address` names, whenever this server dials its seeds. That leader is no
/// further witness.
pub(crate) fn follow_referral(node: &mut Node, address: &Address, refusal: &Refusal) {
    let leader = refusal.detail.rsplit_once(REFERRAL).map(|(_, leader)| Address::new(leader));
    let leader = leader.filter(|leader| node.options.autopilot.is_some() && !leader.is_too_long());
    if let Some(target) = node.peers.targets.get_mut(address)
        && leader.is_some()
        && target.referral != leader
    {
        target.referral = leader;
        node.update_targets();
    }
}

/// Returns whether the text of a refusal says that this server was removed.
pub(crate) fn is_reported_in(detail: &str) -> bool {
    [AUTOMATIC, BY_OPERATOR, WAS_REMOVED].iter().any(|text| detail.contains(text))
}

/// Returns why this server must stop, if it has started from seeds and a refusal is the leader's verdict.
pub(crate) fn reason_to_stop(node: &Node, refusal: &Refusal) -> Option<StopReason> {
    if node.options.autopilot.is_none() || refusal.reason != RefusalReason::NotAMember {
        None
    } else if refusal.detail.starts_with(BY_OPERATOR) {
        Some(StopReason::Removed(refusal_texts::for_operator(&format!("{BY_OPERATOR}{ADD_AGAIN}"))))
    } else {
        refusal.detail.starts_with(AUTOMATIC).then_some(StopReason::MustJoinAgain)
    }
}

/// Notes that the server at an address refuses this one as a member. Returns whether the evidence is now enough
/// to act on a verdict from there.
pub(crate) fn weigh_refusal(node: &mut Node, address: &Address) -> bool {
    let Some(settings) = &node.options.autopilot else { return false };
    let replace_after = settings.replace_after;
    // This server's own log shows the removal, and the verdict adds only the cause.
    let is_unlisted = node.configuration().is_some_and(|latest| node.own_record(latest).is_none());
    if is_unlisted && !standing::has_leader(node) {
        return true;
    }
    if !standing::is_stranded(node) || standing::reaches_majority(node) {
        node.roster.witnesses.clear();
        return false;
    }
    let now = node.now;
    let witnesses = &mut node.roster.witnesses;
    witnesses.retain(|_, witness| now.since(witness.last) < REFUSAL_TIME);
    let witness = witnesses.entry(address.clone()).or_insert(RejectionStreak { since: now, last: now });
    witness.last = now;
    let refused_for = now.since(witness.since);

    // A seed may be another name of a member's address, so the two counts are not added.
    let witnesses = &node.roster.witnesses;
    let members = witnesses.keys().filter(|address| standing::is_members_address(node, address)).count();
    let seeds = witnesses.keys().filter(|address| node.options.join.contains(address)).count();
    let votes = node.raft.as_ref().is_some_and(|raft| raft.configuration().is_voter(raft.server()));
    let has_own_witness = members > 0;
    let has_enough_witnesses = !votes || members.max(seeds) > 1;
    // Several seeds that all refuse are no stale address among right ones.
    let are_seeds_unanimous = seeds > 1 && seeds >= node.peers.listed(&node.options).count();
    let patience = if are_seeds_unanimous { 1 } else { WEAK_EVIDENCE_WAIT_FACTOR };
    let has_lasted = refused_for >= replace_after.saturating_mul(patience);
    // Silent members may be down for a moment, or may all have been replaced. Only time tells.
    if has_lasted { has_own_witness || has_enough_witnesses } else { has_own_witness && has_enough_witnesses }
}

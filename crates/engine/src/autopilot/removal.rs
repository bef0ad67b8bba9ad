//! Tells a removed server why it was removed, which determines whether it may rejoin (U4).
//!
//! The leader gives the reason, called its *verdict*, when it rejects the server's handshake. After an
//! automatic removal, the server joins again as a new member. After a removal by an operator, it stops. The
//! log records only removals by operators, because they are rare, whereas every deployment can cause many
//! automatic ones.
//!
//! The leader of a cloned cluster would also claim that the server was removed, so the server needs more
//! evidence before it acts. Each address that rejects the server as a non-member is a *witness*.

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

/// How long a rejection counts as evidence. A rejected server redials much sooner than this.
const REFUSAL_TIME: Duration = Duration::from_secs(3);
/// How long a server must keep being rejected before it accepts weak evidence of its removal, as a multiple
/// of `replace_after`. The leader waits equally long before it removes an unresponsive member.
const WEAK_EVIDENCE_WAIT_FACTOR: u32 = 10;

/// An uninterrupted series of rejections from one address, received while this server has been without a
/// leader for too long.
#[derive(Debug)]
pub(crate) struct RejectionStreak {
    since: LocalTime,
    last: LocalTime,
}

fn name_of(directory: Incarnation) -> String {
    Record::Removed.name(&format!("{:x}", directory.0))
}

/// Records in the log that an operator is removing the members in `change`. Must be called before the change
/// starts.
///
/// If the records are committed but the change is lost, a later automatic removal of the same member looks
/// like an operator's.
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

/// Returns the message that tells a removed server why its handshake is rejected. Returns `None` unless this
/// server is the leader and is certain of the removal (U4).
pub(crate) fn verdict(node: &Node, hello: &Hello) -> Option<String> {
    let raft = node.raft.as_ref().filter(|_| node.options.autopilot.is_some() && node.is_established())?;
    let configuration = raft.configuration();
    // If an operator removed the server, the log records that fact before the new configuration. Until that
    // configuration is applied, the absence of such a record doesn't prove that the removal was automatic.
    let is_applied = configuration.index <= raft.applied_index();
    if !is_removed(configuration, hello) || !is_applied {
        return None;
    }
    let cause = if node.levels.agreed(&name_of(hello.incarnation)) > 0 { BY_OPERATOR } else { AUTOMATIC };
    Some(format!("{cause}{ADD_AGAIN}"))
}

/// Returns whether a handshake comes from a former member of this cluster.
fn is_removed(configuration: &Configuration, hello: &Hello) -> bool {
    let is_unlisted = match hello.server {
        Some(server) => server.0 < configuration.next_server_id && configuration.member(server).is_none(),
        // A server that knows that it was removed no longer sends a server ID.
        None => configuration.member_by_incarnation(hello.incarnation).is_none(),
    };
    is_unlisted && hello.role == Role::Peer && hello.cluster == Some(configuration.cluster)
}

/// Appends the leader's address to `detail` if `hello` comes from a removed server.
///
/// Only the leader gives a verdict, and the removed server may not know a leader that joined after it left.
pub(crate) fn with_referral(node: &Node, hello: &Hello, detail: String) -> String {
    let configuration = node.configuration().filter(|configuration| is_removed(configuration, hello));
    let leader = configuration.and_then(|configuration| configuration.member(node.known_leader()?));
    let is_managed = |server| node.roster.profiles.get(&server).is_some_and(Option::is_some);
    match leader.filter(|leader| node.options.autopilot.is_some() || is_managed(leader.id)) {
        Some(leader) => format!("{detail}{REFERRAL}{}", leader.peer_address),
        None => detail,
    }
}

/// If the rejection from `address` includes the leader's address, dials that address as if it were a seed. A
/// rejection from there counts as evidence of this server's removal only if the address is also a configured
/// seed or a member's address.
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

/// Returns whether a rejection message says that this server was removed.
pub(crate) fn is_reported_in(detail: &str) -> bool {
    [AUTOMATIC, BY_OPERATOR, WAS_REMOVED].iter().any(|text| detail.contains(text))
}

/// Returns the reason to stop if this server started from seeds and `refusal` says that a leader or an
/// operator removed it.
pub(crate) fn reason_to_stop(node: &Node, refusal: &Refusal) -> Option<StopReason> {
    if node.options.autopilot.is_none() || refusal.reason != RefusalReason::NotAMember {
        None
    } else if refusal.detail.starts_with(BY_OPERATOR) {
        Some(StopReason::Removed(refusal_texts::for_operator(&format!("{BY_OPERATOR}{ADD_AGAIN}"))))
    } else {
        refusal.detail.starts_with(AUTOMATIC).then_some(StopReason::MustJoinAgain)
    }
}

/// Records that the server at `address` rejected this one as a non-member. Returns whether there is now
/// enough evidence for this server to believe that it was removed, if that server says so.
pub(crate) fn weigh_refusal(node: &mut Node, address: &Address) -> bool {
    let Some(settings) = &node.options.autopilot else { return false };
    let replace_after = settings.replace_after;
    // This server's own log already proves that it was removed, so no more evidence is needed.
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

    // Count members' addresses and seeds separately. A seed may be an alias for a member's address, so their
    // sum could count a server twice.
    let witnesses = &node.roster.witnesses;
    let members = witnesses.keys().filter(|address| standing::is_members_address(node, address)).count();
    let seeds = witnesses.keys().filter(|address| node.options.join.contains(address)).count();
    let votes = node.raft.as_ref().is_some_and(|raft| raft.configuration().is_voter(raft.server()));
    let has_own_witness = members > 0;
    let has_enough_witnesses = !votes || members.max(seeds) > 1;
    // If there are several seeds and all of them reject this server, one stale address can't be the cause.
    let are_seeds_unanimous = seeds > 1 && seeds >= node.peers.listed(&node.options).count();
    let patience = if are_seeds_unanimous { 1 } else { WEAK_EVIDENCE_WAIT_FACTOR };
    let has_lasted = refused_for >= replace_after.saturating_mul(patience);
    // The members that don't respond may be down only briefly, or they may all have been replaced. At first,
    // require both a witness at a member's address and enough witnesses overall. Once the rejections have
    // continued for a while, either condition is enough.
    if has_lasted { has_own_witness || has_enough_witnesses } else { has_own_witness && has_enough_witnesses }
}

//! Compares the feature versions that the members' binaries support with those that the cluster has enabled
//! (M3).
//!
//! The code calls these version numbers *levels*. A level is *new* if it is higher than the enabled one.

use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::autopilot::Intent;
use atomix_protocol::feature::Feature;
use atomix_protocol::upgrade::Hold;
use atomix_protocol::{Address, LinkId, Member, MemberKind, ServerId};
use atomix_session::KindLevel;

use crate::node::lending::HasState;
use crate::node::{Node, holds};

/// Describes which feature versions (*levels*) the members support beyond those that the cluster has enabled.
/// Only members that hold a copy of the state, or may be sent one at any time, are considered.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// The new levels that every member supports, in the order in which the leader must log them.
    pub(super) common: Vec<KindLevel>,
    /// Whether some new level is supported by all connected members. The disconnected ones may just be
    /// restarting.
    pub(super) is_shared: bool,
    /// The names of the new levels that at least one connected member supports.
    pub(super) pending: Vec<String>,
    /// The members that don't support all pending levels, or that haven't reported their levels.
    pub(super) waiting_for: Vec<Address>,
    /// The longest upgrade hold that any member's `hold-upgrades` setting asks for.
    pub(super) setting: Option<Hold>,
    /// The connections of members that appear to have been replaced by a newer member at the same address.
    pub(super) doubtful: Vec<LinkId>,
}

pub(super) fn compare(node: &Node, state: HasState) -> Comparison {
    let Some(raft) = &node.raft else { return Comparison::default() };
    let own = raft.server();
    let members = &raft.configuration().members;
    // A server whose data directory was wiped rejoins with a new ID, and leaves behind an old member record
    // with the same address. The old member's state is gone, so upgrades don't wait for it. Because any
    // process could claim to be the new server, the leader must be able to reach the new member and unable to
    // reach the old one.
    let is_there = |member: &Member| node.peers.reaches(member.id);
    let is_replaced = |member: &&Member| {
        let address = &member.peer_address;
        !is_there(member)
            && members.iter().any(|m| m.id > member.id && m.peer_address == *address && is_there(m))
    };
    let announced = |member: &Member| node.levels.others.get(&member.id);
    // A member that stopped gracefully may never return, so upgrades don't wait for it. They do wait if it is
    // a voter, or if a pending membership change means that it might have a vote, because it must then be
    // able to restart with its current binary.
    let has_stopped = |member: &Member| {
        let may_vote = member.kind == MemberKind::Voter || raft.is_change_pending();
        !may_vote && node.intent_of(member.id) != Intent::Stay && member.id != own
    };
    let is_gone =
        |member: &Member| announced(member).is_none() && (is_replaced(&member) || has_stopped(member));
    // A connected reserve member with an automatic role counts too, because the leader may send it a copy of
    // the state at any time.
    let may_get_state = |member: &Member| {
        announced(member).is_some() && node.roster.profiles.get(&member.id).is_some_and(Option::is_some)
    };
    let holds_state =
        |member: &&Member| (member.kind != MemberKind::Reserve || may_get_state(member)) && !is_gone(member);
    let others = || members.iter().filter(holds_state).filter(|member| member.id != own);
    let connected = || others().filter_map(announced);

    let programs = connected().map(|other| &other.levels).chain([&node.levels.own]);
    let mut highest = BTreeMap::new();
    for (name, level) in
        programs.flatten().filter(|(name, level)| **level > node.table.get(state).levels().of(name))
    {
        highest.entry(name).and_modify(|highest: &mut u16| *highest = *level.max(highest)).or_insert(*level);
    }
    let is_behind = |member: &&Member| {
        let levels = if member.id == own {
            Some(&node.levels.own)
        } else {
            announced(member).map(|other| &other.levels)
        };
        levels.is_none_or(|levels| highest.iter().any(|(name, level)| levels.get(*name) < Some(level)))
    };
    let settings = connected().filter_map(|other| other.hold).chain(node.options.hold);
    let all_others = others().map(|member| member.id).collect();
    let connected_others =
        others().filter(|member| announced(member).is_some()).map(|member| member.id).collect();
    let behind = members.iter().filter(holds_state).filter(is_behind);
    Comparison {
        common: shared_by(node, state, &all_others),
        is_shared: !shared_by(node, state, &connected_others).is_empty(),
        pending: highest.keys().map(|name| (*name).clone()).collect(),
        waiting_for: behind.map(|member| member.peer_address.clone()).collect(),
        setting: settings.max_by_key(|hold| holds::millis(*hold).unwrap_or(u64::MAX)),
        // A connection can stay open for a while after the process at the other end dies.
        doubtful: members.iter().filter(is_replaced).filter_map(announced).map(|other| other.link).collect(),
    }
}

/// Returns the new levels that this server and all of `others` support.
fn shared_by(node: &Node, state: HasState, others: &BTreeSet<ServerId>) -> Vec<KindLevel> {
    let mut shared = Vec::new();
    for (kind, own) in &node.levels.own {
        let level = node.levels.common(kind, *own, others.iter().copied());
        if level > node.table.get(state).levels().of(kind) {
            shared.push(KindLevel { kind: kind.clone(), level });
        }
    }
    // The leader may fail after logging only some of the levels, so the order matters. `Feature::Mark`, which
    // locks out versions older than 0.1.3, must come first (M13). A release's code revisions must precede its
    // new operations (M10). A new cluster must be able to skip before it enables a resource type (L33).
    shared.sort_by_key(|KindLevel { kind, .. }| {
        (kind != Feature::Mark.name(), kind != Feature::Skips.name(), !node.levels.is_revision(kind))
    });
    shared
}

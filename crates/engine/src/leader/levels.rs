//! Compares the levels of the members' programs with the committed ones (M3).

use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::autopilot::Intent;
use atomix_protocol::feature::Feature;
use atomix_protocol::upgrade::Hold;
use atomix_protocol::{Address, LinkId, Member, MemberKind, ServerId};
use atomix_session::KindLevel;

use crate::node::{Node, holds};

/// What the programs of the members with a state have beyond the committed levels.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// The levels that all have, in the order in which the leader logs them.
    pub(super) common: Vec<KindLevel>,
    /// Whether all connected members have some level. The others may only be restarting.
    pub(super) is_shared: bool,
    /// The levels that at least one has.
    pub(super) pending: Vec<String>,
    /// The members that lack one of those, or have not reported.
    pub(super) waiting_for: Vec<Address>,
    /// The longest hold that the setting of a member asks for.
    pub(super) setting: Option<Hold>,
    /// Links of members that may have been replaced.
    pub(super) doubtful: Vec<LinkId>,
}

pub(super) fn compare(node: &Node) -> Comparison {
    let Some(raft) = &node.raft else { return Comparison::default() };
    let own = raft.server();
    let members = &raft.configuration().members;
    // A wiped server that came back has a new id, and its old record names the same address. The old record's
    // state is gone, so its level does not count. Any process can pretend to be the new server, so that one
    // must answer at the address, and the old one must not.
    let is_there = |member: &Member| node.peers.reaches(member.id);
    let is_replaced = |member: &&Member| {
        let address = &member.peer_address;
        !is_there(member)
            && members.iter().any(|m| m.id > member.id && m.peer_address == *address && is_there(m))
    };
    let announced = |member: &Member| node.levels.others.get(&member.id);
    // A member that has stopped gracefully may never return. Only with a vote must it remain able to.
    let has_stopped = |member: &Member| {
        let may_vote = member.kind == MemberKind::Voter || raft.is_change_pending();
        !may_vote && node.intent_of(member.id) != Intent::Stay && member.id != own
    };
    let is_gone =
        |member: &Member| announced(member).is_none() && (is_replaced(&member) || has_stopped(member));
    // The leader may give a copy to a reserve member that has started from seeds, at any time.
    let may_get_state = |member: &Member| {
        announced(member).is_some() && node.roster.profiles.get(&member.id).is_some_and(Option::is_some)
    };
    let holds_state =
        |member: &&Member| (member.kind != MemberKind::Reserve || may_get_state(member)) && !is_gone(member);
    let others = || members.iter().filter(holds_state).filter(|member| member.id != own);
    let connected = || others().filter_map(announced);

    let programs = connected().map(|other| &other.levels).chain([&node.levels.own]);
    let mut highest = BTreeMap::new();
    for (name, level) in programs.flatten().filter(|(name, level)| **level > node.table.levels().of(name)) {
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
        common: shared_by(node, &all_others),
        is_shared: !shared_by(node, &connected_others).is_empty(),
        pending: highest.keys().map(|name| (*name).clone()).collect(),
        waiting_for: behind.map(|member| member.peer_address.clone()).collect(),
        setting: settings.max_by_key(|hold| holds::millis(*hold).unwrap_or(u64::MAX)),
        // A link can stay open for a while after the process at its other end has died.
        doubtful: members.iter().filter(is_replaced).filter_map(announced).map(|other| other.link).collect(),
    }
}

/// Returns the levels above the committed ones that this server has in common with others.
fn shared_by(node: &Node, others: &BTreeSet<ServerId>) -> Vec<KindLevel> {
    let mut shared = Vec::new();
    for (kind, own) in &node.levels.own {
        let level = node.levels.common(kind, *own, others.iter().copied());
        if level > node.table.levels().of(kind) {
            shared.push(KindLevel { kind: kind.clone(), level });
        }
    }
    // The leader may fail between two levels. Then each other level must find the mark, and a new operation
    // must find the revision of its release.
    shared.sort_by_key(|level| (level.kind != Feature::Mark.name(), !node.levels.is_revision(&level.kind)));
    shared
}

//! The configuration that a change leads to. It depends only on the current configuration and the change.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use atomix_protocol::change::{Change, ChangeRefused};
use atomix_protocol::{Address, Configuration, Member, MemberKind, ServerId, limits};

/// Returns the configuration that a change leads to.
///
/// # Errors
/// If the change is invalid for this configuration, on every server and at any time.
pub(crate) fn target(current: &Configuration, change: &Change) -> Result<Configuration, ChangeRefused> {
    fits(current, change)?;
    if contradicts_itself(change) {
        return Err(ChangeRefused::Malformed);
    }
    let mut next = current.clone();
    for id in &change.remove {
        known(current, *id)?;
        next.members.retain(|member| member.id != *id);
    }
    for (id, kind) in &change.set_kind {
        // A reserve member has no log, so it must catch up as a learner before it votes.
        if *kind == MemberKind::Voter
            && !matches!(known(current, *id)?.kind, MemberKind::Voter | MemberKind::Learner)
        {
            return Err(ChangeRefused::NotALearner);
        }
        edit(&mut next, *id, |member| member.kind = *kind)?;
    }
    for (id, priority) in &change.set_priority {
        edit(&mut next, *id, |member| member.priority = *priority)?;
    }
    for new in &change.add {
        // The same holds for a new member.
        if new.kind == MemberKind::Voter {
            return Err(ChangeRefused::NotALearner);
        }
        if let Some(member) = current.member_by_incarnation(new.incarnation) {
            return Err(ChangeRefused::AlreadyMember(member.id));
        }
        next.members.push(Member {
            id: ServerId(next.next_server_id),
            incarnation: new.incarnation,
            peer_address: new.peer_address.clone(),
            client_address: new.client_address.clone(),
            kind: new.kind,
            priority: new.priority,
        });
        next.next_server_id = next.next_server_id.saturating_add(1);
    }
    if next == *current {
        return Err(ChangeRefused::Malformed);
    }
    if !change.add.is_empty() && next.members.len() > limits::MEMBERS {
        return Err(ChangeRefused::Members(saturated(next.members.len())));
    }
    if let Some(other) = address_conflict(current, &next) {
        return Err(ChangeRefused::AddressInUse(other));
    }
    let voters = next.voters().count();
    if voters == 0 || voters > limits::VOTERS {
        return Err(ChangeRefused::Voters(saturated(voters)));
    }
    Ok(next)
}

/// Returns the configuration in which a member has other addresses.
///
/// # Errors
/// If there is no such member.
pub(crate) fn relocated(
    current: &Configuration,
    server: ServerId,
    peer_address: &Address,
    client_address: &Address,
) -> Result<Configuration, ChangeRefused> {
    let mut next = current.clone();
    edit(&mut next, server, |member| {
        member.peer_address.clone_from(peer_address);
        member.client_address.clone_from(client_address);
    })?;
    Ok(next)
}

/// Returns the servers that vote in the second configuration and not in the first.
pub(crate) fn promoted<'a>(
    before: &'a Configuration,
    after: &'a Configuration,
) -> impl Iterator<Item = ServerId> + 'a {
    after.voters().filter(|id| !before.is_voter(*id))
}

/// Returns the joint configuration between two with different voters, or `None` if the voters are the same
/// (§4.3).
///
/// It needs a quorum of the old and one of the new voters. Removed voters stay members until it is complete.
pub(crate) fn joint(current: &Configuration, next: &Configuration) -> Option<Configuration> {
    let outgoing: Vec<ServerId> = current.voters().collect();
    if next.voters().eq(outgoing.iter().copied()) {
        return None;
    }
    let mut joint = next.clone();
    let gone = current.members.iter().filter(|m| m.kind == MemberKind::Voter && next.member(m.id).is_none());
    joint.members.extend(gone.map(|member| Member { kind: MemberKind::Leaving, ..member.clone() }));
    joint.members.sort_by_key(|member| member.id);
    joint.outgoing_voters = Some(outgoing);
    Some(joint)
}

/// Returns the configuration that completes a joint one.
pub(crate) fn completed(joint: &Configuration) -> Configuration {
    let mut next = joint.clone();
    next.members.retain(|member| member.kind != MemberKind::Leaving);
    next.outgoing_voters = None;
    next
}

/// Checks the size of a change, which may come from any client.
///
/// The entry with the new configuration must fit into a message to the followers. Otherwise they would never
/// get it.
fn fits(current: &Configuration, change: &Change) -> Result<(), ChangeRefused> {
    let Change { add, set_kind, set_priority, remove, .. } = change;
    if add.len() > limits::MEMBERS {
        return Err(ChangeRefused::Members(saturated(current.members.len().saturating_add(add.len()))));
    }
    // Each list names a member at most once, so a longer list names unknown members.
    let max = current.members.len().max(limits::MEMBERS);
    if [set_kind.len(), set_priority.len(), remove.len()].into_iter().any(|named| named > max) {
        return Err(ChangeRefused::Malformed);
    }
    match add.iter().find_map(|new| new.address_too_long()) {
        Some(address) => Err(ChangeRefused::AddressTooLong(saturated(address.as_str().len()))),
        None => Ok(()),
    }
}

fn saturated(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

fn known(configuration: &Configuration, id: ServerId) -> Result<&Member, ChangeRefused> {
    configuration.member(id).ok_or(ChangeRefused::UnknownMember(id))
}

fn edit(next: &mut Configuration, id: ServerId, how: impl FnOnce(&mut Member)) -> Result<(), ChangeRefused> {
    let Some(member) = next.members.iter_mut().find(|member| member.id == id) else {
        return Err(ChangeRefused::UnknownMember(id));
    };
    how(member);
    Ok(())
}

/// Whether a change names a server twice, or uses a kind that only a joint configuration may contain.
fn contradicts_itself(change: &Change) -> bool {
    let Change { add, set_kind, set_priority, remove, .. } = change;
    let mut leaves = BTreeSet::new();
    let mut kinds = BTreeSet::new();
    let mut priorities = BTreeSet::new();
    let mut incarnations = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    // `insert` returns false for a repetition.
    let twice = !remove.iter().all(|id| leaves.insert(*id))
        || !set_kind.iter().all(|(id, _)| kinds.insert(*id) && !leaves.contains(id))
        || !set_priority.iter().all(|(id, _)| priorities.insert(*id) && !leaves.contains(id))
        || !add.iter().all(|new| incarnations.insert(new.incarnation) && addresses.insert(&new.peer_address));
    let sets_leaving = set_kind.iter().any(|(_, kind)| *kind == MemberKind::Leaving);
    let adds_leaving = add.iter().any(|new| new.kind == MemberKind::Leaving);
    twice || sets_leaving || adds_leaving
}

/// Returns a remaining member with the same address as a server that is promoted to voter (I3).
///
/// A server that lost its disk returns at its old address with a new id. It may join there as a learner.
/// Before it votes, its old id must be removed.
fn address_conflict(current: &Configuration, next: &Configuration) -> Option<ServerId> {
    let promoted: Vec<ServerId> = promoted(current, next).collect();
    for voter in next.members.iter().filter(|member| promoted.contains(&member.id)) {
        let shares_address =
            |other: &&Member| other.id != voter.id && other.peer_address == voter.peer_address;
        if let Some(other) = next.members.iter().find(shares_address) {
            return Some(other.id);
        }
    }
    None
}

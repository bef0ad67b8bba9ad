//! Computes the configuration that results from a membership change. These functions depend only on the
//! current configuration and the change.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use atomix_protocol::change::{Change, ChangeRefused};
use atomix_protocol::{Address, Configuration, Member, MemberKind, ServerId, limits};

/// Returns the configuration that results from applying `change` to `current`.
///
/// # Errors
/// Fails if the change is invalid for this configuration. `Leader::check_change` checks the conditions that
/// depend on the cluster's current state.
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
        // A new member has no log either, so it can't join as a voter.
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

/// Returns a copy of `current` in which `server` has the given addresses.
///
/// # Errors
/// Fails if `server` isn't a member.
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

/// Returns the servers that are voters in `after` but not in `before`.
pub(crate) fn promoted<'a>(
    before: &'a Configuration,
    after: &'a Configuration,
) -> impl Iterator<Item = ServerId> + 'a {
    after.voters().filter(|id| !before.is_voter(*id))
}

/// Returns the joint configuration that leads from `current` to `next`, or `None` if both have the same
/// voters (§4.3).
///
/// A joint configuration needs a majority of both the old and the new voters. Removed voters remain members,
/// marked as `Leaving`, until the change completes.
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
/// The entry with the new configuration must fit in one message, or the followers could never receive it.
fn fits(current: &Configuration, change: &Change) -> Result<(), ChangeRefused> {
    let Change { add, set_kind, set_priority, remove, .. } = change;
    if add.len() > limits::MEMBERS {
        return Err(ChangeRefused::Members(saturated(current.members.len().saturating_add(add.len()))));
    }
    // Each list may mention a member only once, so a list with more than `max` items must contain duplicates
    // or unknown members.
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

/// Whether a change mentions a server in conflicting or duplicate ways, or uses `Leaving`, which only a joint
/// configuration may contain.
fn contradicts_itself(change: &Change) -> bool {
    let Change { add, set_kind, set_priority, remove, .. } = change;
    let mut leaves = BTreeSet::new();
    let mut kinds = BTreeSet::new();
    let mut priorities = BTreeSet::new();
    let mut incarnations = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    // `insert` returns `false` for a duplicate.
    let twice = !remove.iter().all(|id| leaves.insert(*id))
        || !set_kind.iter().all(|(id, _)| kinds.insert(*id) && !leaves.contains(id))
        || !set_priority.iter().all(|(id, _)| priorities.insert(*id) && !leaves.contains(id))
        || !add.iter().all(|new| incarnations.insert(new.incarnation) && addresses.insert(&new.peer_address));
    let sets_leaving = set_kind.iter().any(|(_, kind)| *kind == MemberKind::Leaving);
    let adds_leaving = add.iter().any(|new| new.kind == MemberKind::Leaving);
    twice || sets_leaving || adds_leaving
}

/// Returns a member of `next` that has the same address as a server that is being promoted to voter (I3).
///
/// A server that lost its disk returns at its old address with a new ID. It may join as a learner, but its
/// old ID must be removed before it can become a voter.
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

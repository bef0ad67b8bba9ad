//! What the search checks, apart from reaching a fixed point. Each function returns the property that is broken.
//!
//! These checks avoid the policy's own predicates, so that a bug in one of those can't hide itself.

use super::*;

fn count(view: &View, is_counted: impl Fn(&MemberView) -> bool) -> usize {
    view.members.iter().filter(|member| is_counted(member)).count()
}

fn voters(view: &View, is_counted: impl Fn(&MemberView) -> bool) -> usize {
    count(view, |member| member.kind == Voter && is_counted(member))
}

fn is_majority(view: &View, is_counted: impl Fn(&MemberView) -> bool) -> bool {
    voters(view, is_counted) * 2 > voters(view, |_| true)
}

pub(super) fn has_responding_majority(view: &View) -> bool {
    is_majority(view, |voter| voter.presence.is_up())
}

/// An unknown disk counts as persistent, which is the default.
fn is_persistent(member: &MemberView) -> bool {
    member.disk != Disk::Ephemeral
}

fn is_working(member: &MemberView) -> bool {
    member.intent == Intent::Stay && member.presence.is_up() && member.health == Health::Good
}

/// Returns whether a member with a persistent disk stopped gracefully, or may have before this leader started.
fn has_stopped(member: &MemberView) -> bool {
    member.disk == Disk::Persistent
        && (member.intent == Intent::Stop || !member.was_heard)
        && !member.is_superseded
}

pub(super) fn fault_of_step(before: &View, step: Step, after: &View) -> Option<&'static str> {
    let changes = |member: &MemberView| step.changes().any(|(id, _)| id == member.id);
    let wanted = before.goal.voters;
    if !has_responding_majority(after) {
        return Some("a step leaves the voters without a responding majority");
    }

    let one_leaves = voters(before, |voter| changes(voter) && voter.intent == Intent::Leave) > 0;
    if !one_leaves && voters(after, |_| true) < voters(before, |_| true).min(wanted) {
        return Some("a step reduced the number of voters even though no voter is leaving");
    }

    // U9 allows the policy to keep a stopped voter and instead demote a working voter that has an ephemeral
    // disk.
    let yields_place = voters(before, has_stopped) > 0
        && voters(before, |voter| changes(voter) && !is_persistent(voter)) > 0;
    if !yields_place && voters(after, is_working) < voters(before, is_working).min(wanted) {
        return Some("a step lowers the number of working voters");
    }

    if is_majority(before, is_persistent) && !is_majority(after, is_persistent) {
        let is_expected =
            |member: &MemberView| is_persistent(member) && (is_working(member) || has_stopped(member));
        let one_is_lost =
            voters(before, |voter| changes(voter) && is_persistent(voter) && !is_expected(voter)) > 0;
        let are_too_few = count(before, |member| is_expected(member) && member.is_managed) * 2 <= wanted;
        let must_grow = step.demote.is_none() && are_too_few;
        if !(one_is_lost || must_grow) {
            return Some(
                "the voters with persistent disks lost their majority even though none of them \
                failed or left",
            );
        }
    }
    None
}

/// Checks a view in which the policy proposes no step.
pub(super) fn fault_at_rest(view: &View) -> Option<&'static str> {
    // A new or lagging member may still become a successor, which is worth waiting for.
    let is_settled = |member: &MemberView| {
        let lags = member.kind == Learner && !member.is_caught_up;
        !member.presence.is_up() || (member.presence != Presence::Up(Duration::ZERO) && !lags)
    };
    if !view.members.iter().all(is_settled) {
        return None;
    }
    let waits = |member: &MemberView| {
        member.intent != Intent::Stay && member.presence.is_up() && !view.may_go(member.id)
    };
    // If there are too many voters, a stopping voter sometimes has to wait. That happens if the remaining
    // voters would have no responding majority, and the policy can't demote an unresponsive voter instead
    // because it has a fixed role or is needed for the majority of persistent disks. Detecting exactly that
    // case would duplicate the policy's logic, so this check allows any member to wait whenever there are too
    // many voters and one is unresponsive. It therefore misses unnecessary waits in such views.
    let awaits_voter =
        voters(view, |_| true) > view.goal.voters && voters(view, |voter| !voter.presence.is_up()) > 0;
    if count(view, waits) > 0 && !awaits_voter {
        return Some("a member that is shutting down is stuck waiting for a role change");
    }

    let is_ordinary =
        |member: &MemberView| is_working(member) && member.is_managed && member.disk != Disk::Unknown;
    if !view.members.iter().all(is_ordinary) {
        return None;
    }
    let (all_voters, possible) = (voters(view, |_| true), view.goal.voters.min(view.members.len()));
    // The leader doesn't add a voter if that would leave an even number of voters that is still below the
    // goal.
    let skips_even = all_voters + 1 == possible && possible.is_multiple_of(2) && possible < view.goal.voters;
    if all_voters != possible && !skips_even {
        return Some("a healthy cluster ended up with the wrong number of voters");
    }
    let persistent = count(view, is_persistent);
    let votes = persistent.min(all_voters);
    let copies = count(view, |member| member.kind == Learner && is_persistent(member));
    if voters(view, is_persistent) != votes || copies < view.goal.standbys.min(persistent - votes) {
        return Some("members with persistent disks were not preferred as voters and standbys");
    }
    None
}

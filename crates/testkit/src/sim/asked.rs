//! Changes that operators have requested, and checks of the reported outcomes.
//!
//! The effect of a change is written down a second time on purpose, to be independent of the product.

use atomix_protocol::change::{Change, NewMember};
use atomix_protocol::{Configuration, Index, Member, MemberKind, ServerId, Term};

use super::check::Check;
use super::membership::Membership;
use super::world::World;

/// Whether servers request such a change by themselves: to join, or to get a better role.
fn is_better(before: &Configuration, change: &Change) -> bool {
    let is_reserve =
        |id: ServerId| before.member(id).is_some_and(|member| member.kind == MemberKind::Reserve);
    !change.add.is_empty()
        || change.set_kind.iter().any(|(id, kind)| *kind == MemberKind::Voter || is_reserve(*id))
}

/// Returns the configuration after a change.
pub(super) fn applied(before: &Configuration, change: &Change) -> Configuration {
    let mut next = before.clone();
    next.members.retain(|member| !change.remove.contains(&member.id));
    for member in &mut next.members {
        if let Some((_, kind)) = change.set_kind.iter().find(|(id, _)| *id == member.id) {
            member.kind = *kind;
        }
        if let Some((_, priority)) = change.set_priority.iter().find(|(id, _)| *id == member.id) {
            member.priority = *priority;
        }
    }
    for NewMember { incarnation, peer_address, client_address, kind, priority } in change.add.clone() {
        let id = ServerId(next.next_server_id);
        next.members.push(Member { id, incarnation, peer_address, client_address, kind, priority });
        next.next_server_id += 1;
    }
    next
}

/// Returns the first step towards a configuration. The step is a joint configuration if the voters differ.
fn first_step(before: &Configuration, mut next: Configuration) -> Configuration {
    if !next.voters().eq(before.voters()) {
        let removed: Vec<ServerId> = before.voters().filter(|id| next.member(*id).is_none()).collect();
        let leaving = before.members.iter().filter(|member| removed.contains(&member.id));
        next.members.extend(leaving.map(|member| Member { kind: MemberKind::Leaving, ..member.clone() }));
        next.members.sort_by_key(|member| member.id);
        next.outgoing_voters = Some(before.voters().collect());
    }
    next
}

/// Whether two configurations are equal except for their index.
fn same(one: &Configuration, other: &Configuration) -> bool {
    *one == Configuration { index: one.index, ..other.clone() }
}

impl Membership {
    /// Returns the committed configuration with exactly this index.
    fn exactly(&self, index: Index) -> Option<&Configuration> {
        self.at(index).filter(|configuration| configuration.index == index)
    }

    /// The plan of a valid change has the requested configuration.
    pub(super) fn check_planned(&self, change: &Change, planned: &Configuration) -> Check {
        let before = self.exactly(change.expected);
        let is_right = before.is_some_and(|before| same(planned, &applied(before, change)));
        check!("I13", is_right, "{change:?} of {before:?} is said to lead to {planned:?}")
    }

    /// A completed change is committed and has the requested configuration.
    pub(super) fn check_changed(&self, change: &Change, told: &Configuration) -> Check {
        let committed = self.exactly(told.index);
        let is_complete = committed == Some(told) && told.outgoing_voters.is_none();
        check!("I13", is_complete, "an operator was told of {told:?}, committed is {committed:?}")?;
        self.check_planned(change, told)
    }
}

impl World {
    /// The server to which leadership was transferred has led since the request.
    pub(super) fn check_transferred(&self, since: Term, to: ServerId) -> Check {
        let Some(node) = self.servers.iter().position(|server| server.id == Some(to)) else { return Ok(()) };
        let has_led = self.checker.leaders.range(since.next()..).any(|(_, leader)| *leader == node);
        check!("I13", has_led, "an operator was told that server {to} leads, and it has not since {since}")
    }

    /// No change was made whose every request was refused.
    pub(super) fn check_refusals(&self) -> Check {
        for change in self.console.refused_for_good() {
            let made = self.checker.membership.successor(change.expected).filter(|(before, next)| {
                let wanted = before.outgoing_voters.is_none() && !is_better(before, change);
                wanted && same(next, &first_step(before, applied(before, change)))
            });
            check!("I13", made.is_none(), "{change:?} was refused, and made: {made:?}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::outsiders::Console;
    use super::*;
    use crate::succession::tests::configuration;

    fn of(members: &[(u64, MemberKind)]) -> Configuration {
        configuration(members, None, members.len() as u64 + 1)
    }

    #[test]
    fn a_change_is_applied_and_its_first_step_is_joint_if_voters_change() {
        use MemberKind::{Learner, Leaving, Voter};
        let before = of(&[(1, Voter), (2, Voter), (3, Learner)]);
        let change = Change {
            set_kind: vec![(ServerId(3), Voter)],
            set_priority: vec![(ServerId(1), 2)],
            remove: vec![ServerId(2)],
            ..Change::default()
        };
        let target = applied(&before, &change);
        let kinds: Vec<_> = target.members.iter().map(|m| (m.id.0, m.kind, m.priority)).collect();
        assert_eq!(kinds, [(1, Voter, 2), (3, Voter, 0)]);
        let joint = first_step(&before, target);
        let kinds: Vec<_> = joint.members.iter().map(|m| (m.id.0, m.kind)).collect();
        assert_eq!(kinds, [(1, Voter), (2, Leaving), (3, Voter)]);
        assert_eq!(joint.outgoing_voters, Some(vec![ServerId(1), ServerId(2)]));
        let priority = Change { set_priority: vec![(ServerId(1), 2)], ..Change::default() };
        assert_eq!(first_step(&before, applied(&before, &priority)).outgoing_voters, None);
    }

    #[test]
    fn what_was_asked_for_again_and_may_have_been_done_was_not_refused_for_good() {
        let change = |id| Change { remove: vec![ServerId(id)], ..Change::default() };
        let mut asked = Console::default();
        for id in [1, 2, 1] {
            asked.open.push(change(id));
        }
        asked.refused(&change(1));
        asked.refused(&change(2));
        assert_eq!(asked.refused_for_good().collect::<Vec<_>>(), [&change(2)]);
        asked.refused(&change(1));
        assert_eq!(asked.refused_for_good().count(), 3);
    }
}

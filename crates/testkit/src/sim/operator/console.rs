//! The operator's *console*, which is a client that requests membership changes and leadership transfers in
//! the `full` profile, and checks the responses.
//!
//! This module deliberately reimplements the effect of a membership change, so that its checks don't depend
//! on the code that they test.

use atomix_protocol::change::{Change, ChangeRefused, NewMember, TransferRefused};
use atomix_protocol::client::{ClientRequest, ClientResponse, Manage, ManageAction, ManageOutcome};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::Hello;
use atomix_protocol::{
    BootNonce, Configuration, EntryNumber, GroupId, Index, LinkId, Member, MemberKind, ServerId, Term,
};
use atomix_raft::Raft;

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::{Delivery, Node};
use crate::sim::faults::Class;
use crate::sim::history::membership::Membership;
use crate::sim::nodes::server::server_at;
use crate::sim::operator::console_state::ConsoleRequest;
use crate::sim::run::coverage::Situation;
use crate::sim::run::world::World;
use crate::sim::trace::{Actor, wording};

/// Number of times that a request follows a redirection to the leader.
const REDIRECTIONS: u32 = 3;

/// Whether servers request such a change by themselves: to join, or to get a better role.
pub(crate) fn is_better(before: &Configuration, change: &Change) -> bool {
    let is_reserve =
        |id: ServerId| before.member(id).is_some_and(|member| member.kind == MemberKind::Reserve);
    !change.add.is_empty()
        || change.set_kind.iter().any(|(id, kind)| *kind == MemberKind::Voter || is_reserve(*id))
}

/// Returns the configuration after a change.
pub(crate) fn applied(before: &Configuration, change: &Change) -> Configuration {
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

/// Whether `next` is the first step of a change of `before`.
pub(crate) fn is_first_step(before: &Configuration, change: &Change, next: &Configuration) -> bool {
    change.expected == before.index && same(next, &first_step(before, applied(before, change)))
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
    pub(crate) fn check_planned(&self, change: &Change, planned: &Configuration) -> Check {
        let before = self.exactly(change.expected);
        let is_right = before.is_some_and(|before| same(planned, &applied(before, change)));
        check!(
            Invariant::MembershipSafety,
            is_right,
            "{change:?} of {before:?} is said to lead to {planned:?}"
        )
    }

    /// A completed change is committed and has the requested configuration.
    pub(crate) fn check_changed(&self, change: &Change, told: &Configuration) -> Check {
        let committed = self.exactly(told.index);
        let is_complete = committed == Some(told) && told.outgoing_voters.is_none();
        check!(
            Invariant::MembershipSafety,
            is_complete,
            "an operator was told of {told:?}, committed is {committed:?}"
        )?;
        self.check_planned(change, told)
    }
}

impl World {
    /// Node of the console in the network, after the clients.
    pub(crate) fn console_node(&self) -> Node {
        self.servers.len() + self.clients.len()
    }

    /// Sends a request to a leader.
    pub(crate) fn ask_console(&mut self, leader: Node, action: ManageAction) {
        let patience = 10 * self.settings.longest_election();
        if self.console.asking.as_ref().is_none_or(|asking| self.now - asking.since >= patience) {
            let action = match action {
                ManageAction::Change(change) if self.randoms.operator.chance(0.1) => {
                    ManageAction::Plan(change)
                }
                action => action,
            };
            self.dial_console(leader, action, REDIRECTIONS);
        }
    }

    /// Ends the console. A request in progress is lost.
    pub(crate) fn end_console(&mut self) {
        self.console.late = match self.console.asking.take() {
            Some(ConsoleRequest { action: ManageAction::Change(change), .. }) => Some(change),
            _ => None,
        };
        self.network.gone(self.now, self.console_node(), false);
        self.settle_network();
    }

    /// Closes the connection of the request in progress, and returns the request.
    fn hang_up(&mut self) -> Option<ConsoleRequest> {
        let node = self.console_node();
        self.console.asking.take().inspect(|asking| self.network.close(self.now, node, asking.link))
    }

    fn dial_console(&mut self, server: Node, action: ManageAction, redirections: u32) {
        self.hang_up();
        self.console.links += 1;
        let link = LinkId(self.console.links);
        let term = Term::default();
        self.console.asking =
            Some(ConsoleRequest { link, server, action, since: self.now, redirections, term });
        self.network.dial(self.now, self.console_node(), link, server);
        self.settle_network();
    }

    pub(crate) fn tell_console(&mut self, delivery: Delivery) -> Check {
        let Some(ConsoleRequest { link, .. }) = self.console.asking else { return Ok(()) };
        match delivery {
            Delivery::Dialed(dialed) if dialed == link => {
                let hello = Hello::of_client(None, BootNonce(self.randoms.operator.next()));
                self.send_frame(self.console_node(), link, Frame::Hello(hello).encode(GroupId::DEFAULT));
            }
            Delivery::Closed(closed) if closed == link => self.console.asking = None,
            Delivery::Frame(from, frame) if from == link => match Frame::decode(&frame) {
                Ok(Frame::Hello(_)) => self.put_request()?,
                Ok(Frame::Response(ClientResponse::Managed(managed))) if managed.ticket == link.0 => {
                    self.on_managed(managed.outcome)?;
                }
                // Other messages that servers send to clients.
                Ok(Frame::Response(response)) if !matches!(response, ClientResponse::Managed(_)) => {}
                Ok(Frame::Request(ClientRequest::Skip(_))) => {}
                _ => drop(self.hang_up()),
            },
            _ => {}
        }
        self.settle_network();
        Ok(())
    }

    fn put_request(&mut self) -> Check {
        let Some(asking) = &mut self.console.asking else { return Ok(()) };
        let link = asking.link;
        let server = asking.server;
        let action = asking.action.clone();
        asking.term = self.servers[server].raft().map(Raft::term).unwrap_or_default();
        let frame = Frame::Request(ClientRequest::Manage(Manage { ticket: link.0, action: action.clone() }));
        // An import makes the numbers skip, by a little or by a lot, while clients are working.
        if self.settings.additions.clock_number > 0 && self.randoms.operator.chance(0.5) {
            let past = self.model.applied.plus(self.randoms.operator.scale(1, 1 << 30));
            let skip = Frame::Request(ClientRequest::Skip(EntryNumber::from_application(past)));
            self.send_frame(self.console_node(), link, skip.encode(GroupId::DEFAULT));
        }
        self.send_frame(self.console_node(), link, frame.encode(GroupId::DEFAULT));
        if let ManageAction::Transfer(Some(target)) = action {
            self.fail_target(server, target)?;
        } else if let ManageAction::Change(change) = action {
            self.fail_voter(server, &change)?;
            self.note_servers_down(&change);
            self.console.open.push(change);
            if self.occurs(Class::LeaderLostDuringChange, 0.3) {
                self.interrupt_change(server, self.settings.write_time(3));
            }
        }
        Ok(())
    }

    /// A request has ended. The outcome must be true.
    fn on_managed(&mut self, outcome: ManageOutcome) -> Check {
        let Some(ConsoleRequest { server, action, redirections, term, .. }) = self.hang_up() else {
            return Ok(());
        };
        self.trace_change(Actor::Console, |_| wording::outcome(&outcome));
        if let ManageAction::Change(change) | ManageAction::Plan(change) = &action {
            let is_plan = matches!(action, ManageAction::Plan(_));
            match &outcome {
                ManageOutcome::Changed(configuration) => {
                    self.count_change(server, change);
                    self.history.membership.check_changed(change, configuration)?;
                }
                ManageOutcome::Planned(plan) if plan.refused.is_none() => {
                    self.history.membership.check_planned(change, &plan.configuration)?;
                }
                ManageOutcome::ChangeRefused(_) if !is_plan => self.console.refused(change),
                _ => {}
            }
        }
        match outcome {
            ManageOutcome::Transferred(to) => {
                self.coverage.count(Situation::Transferred, 1);
                self.check_transferred(term, to)?;
            }
            ManageOutcome::ChangeRefused(ChangeRefused::NotLeader { leader: Some(address) })
            | ManageOutcome::TransferRefused(TransferRefused::NotLeader { leader: Some(address) })
                if redirections > 0 =>
            {
                let Some(leader) = server_at(&address) else { return Ok(()) };
                self.dial_console(leader, action, redirections - 1);
            }
            ManageOutcome::ChangeRefused(_) => self.coverage.count(Situation::ChangeRefused, 1),
            _ => {}
        }
        Ok(())
    }

    /// The server to which leadership was transferred has led since the request.
    pub(crate) fn check_transferred(&self, since: Term, to: ServerId) -> Check {
        let Some(node) = self.servers.iter().position(|server| server.id == Some(to)) else { return Ok(()) };
        let has_led = self.checkers.election_safety.has_led_after(node, since);
        check!(
            Invariant::MembershipSafety,
            has_led,
            "an operator was told that member {to} leads, and it has not since term {since}"
        )
    }

    /// No change was made whose every request was refused.
    pub(crate) fn check_refusals(&self) -> Check {
        for change in self.console.refused_for_good() {
            let made = self.history.membership.successor(change.expected).filter(|(before, next)| {
                let wanted = before.outgoing_voters.is_none() && !is_better(before, change);
                wanted && is_first_step(before, change, next)
            });
            check!(
                Invariant::MembershipSafety,
                made.is_none(),
                "{change:?} was refused, and made: {made:?}"
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::operator::console_state::Console;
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
    fn a_change_is_not_refused_for_good_while_a_repetition_is_open() {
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

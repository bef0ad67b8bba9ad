//! Changes of the configuration and of the leader, as operators request them, and what follows from a new configuration.

use std::collections::BTreeMap;

use atomix_protocol::change::{Change, ChangeRefused, Plan, TransferRefused};
use atomix_protocol::client::{ClientResponse, Manage, ManageAction, ManageOutcome, Managed};
use atomix_protocol::{Address, Configuration, Index, LinkId, LocalTime, Member, ServerId, Term};
use atomix_raft::Role;

use crate::engine::Engine;
use crate::links::Stage;
use crate::membership::{Membership, NonMember, Waiting};
use crate::output::Notice;

/// Most waiting requests of operators on one link.
const WAITING: usize = 16;
/// How long a removed server may still connect, to learn of its removal: a multiple of the longest election timeout.
const GRACE: u32 = 10;
/// Longest wait of a server that is to be shut down for the next leader, in the same unit.
const HAND_OVER: u32 = 2;

impl Engine {
    /// Handles a request of an operator.
    pub(crate) fn on_manage(&mut self, now: LocalTime, id: LinkId, manage: Manage) {
        let Manage { ticket, action } = manage;
        let busy = self.members.waiting_on(id) >= WAITING;
        let outcome = match action {
            ManageAction::Plan(change) => self.plan(now, &change),
            ManageAction::Change(_) if busy => ManageOutcome::ChangeRefused(ChangeRefused::Busy),
            ManageAction::Transfer(_) if busy => ManageOutcome::TransferRefused(TransferRefused::Pending),
            ManageAction::Change(change) => match self.change(now, &change) {
                Ok((term, awaits)) => {
                    self.members.changes.push(Waiting { link: id, ticket, term, awaits });
                    return;
                }
                Err(refused) => ManageOutcome::ChangeRefused(refused),
            },
            ManageAction::Transfer(to) => match self.transfer(now, to) {
                Ok(term) => {
                    self.members.transfers.push(Waiting { link: id, ticket, term, awaits: () });
                    return;
                }
                Err(refused) => ManageOutcome::TransferRefused(refused),
            },
        };
        self.managed(id, ticket, outcome);
    }

    fn managed(&mut self, id: LinkId, ticket: u64, outcome: ManageOutcome) {
        self.respond(id, ClientResponse::Managed(Managed { ticket, outcome }));
    }

    fn plan(&self, now: LocalTime, change: &Change) -> ManageOutcome {
        let departed = self.members.departed_with(change).map(ChangeRefused::AlreadyMember);
        match self.raft.as_ref().filter(|raft| raft.role() == Role::Leader) {
            Some(raft) => {
                let plan = raft.plan(now, change);
                let refused = plan.refused.clone().or(departed);
                ManageOutcome::Planned(Box::new(Plan { refused, ..plan }))
            }
            None => {
                let leader = self.leader_address();
                ManageOutcome::ChangeRefused(ChangeRefused::NotLeader { leader })
            }
        }
    }

    /// Starts a change. Returns its term, and the index of the configuration with which it is complete.
    fn change(&mut self, now: LocalTime, change: &Change) -> Result<(Term, Index), ChangeRefused> {
        if let Some(index) = self.unnoted_configuration() {
            return Err(ChangeRefused::Pending(index));
        }
        let departed = self.members.departed_with(change);
        let begun = match &mut self.raft {
            Some(raft) => match departed.filter(|_| raft.role() == Role::Leader) {
                Some(id) => Err(ChangeRefused::AlreadyMember(id)),
                None => raft.change(now, change),
            },
            None => Err(ChangeRefused::NotLeader { leader: None }),
        };
        match begun {
            Ok(entry) => Ok((entry.term, entry.index)),
            // Consensus knows the leader's id, but not its address.
            Err(ChangeRefused::NotLeader { .. }) => {
                Err(ChangeRefused::NotLeader { leader: self.leader_address() })
            }
            Err(refused) => Err(refused),
        }
    }

    /// Returns the index of a configuration that is committed, but whose removed servers this leader has not noted yet. Until
    /// then no change starts. Otherwise a removed server could be added a second time, and keep its earlier id.
    pub(crate) fn unnoted_configuration(&self) -> Option<Index> {
        let raft = self.raft.as_ref().filter(|raft| raft.role() == Role::Leader)?;
        let noted = self.members.committed_index();
        Some(raft.configuration().index).filter(|index| *index > noted && *index <= raft.commit_index())
    }

    fn transfer(&mut self, now: LocalTime, to: Option<ServerId>) -> Result<Term, TransferRefused> {
        let begun = match &mut self.raft {
            Some(raft) => raft.transfer(now, to).map(|_| raft.term()),
            None => Err(TransferRefused::NotLeader { leader: None }),
        };
        begun.map_err(|refused| match refused {
            TransferRefused::NotLeader { .. } => TransferRefused::NotLeader { leader: self.leader_address() },
            refused => refused,
        })
    }

    /// A configuration is committed. After a restart, consensus reports known ones again.
    pub(crate) fn on_configuration_committed(&mut self, now: LocalTime, configuration: &Configuration) {
        let before = self.members.committed.as_ref();
        if before.is_some_and(|before| before.index >= configuration.index) {
            return;
        }
        let until = now + self.options.raft.election_timeout.1 * GRACE;
        for member in before.into_iter().flat_map(|before| &before.members) {
            if configuration.member(member.id).is_none() {
                self.members.departed.insert(member.id, (member.clone(), until));
            }
        }
        self.members.committed = Some(configuration.clone());
        self.end_joining();
        // A server whose program lacked a level may have been removed.
        self.compare_levels_again();
        let joint = configuration.outgoing_voters.is_some();
        let (index, members) = (configuration.index, configuration.members.len());
        self.notice(Notice::Configuration { index, members, joint });
        if joint {
            return;
        }
        let clients: Vec<LinkId> = self
            .links
            .iter()
            .filter_map(|(id, link)| matches!(link.stage, Stage::Client(_)).then_some(id))
            .collect();
        self.tell_servers(&clients);
        let done: Vec<_> = self.members.changes.extract_if(.., |waiting| waiting.awaits <= index).collect();
        for waiting in done {
            self.managed(waiting.link, waiting.ticket, ManageOutcome::Changed(configuration.clone()));
        }
        let left = self.raft.as_ref().is_some_and(|raft| configuration.member(raft.server()).is_none());
        if left && matches!(self.membership, Membership::Member { .. }) {
            self.stats.left += 1;
            self.notice(Notice::Removed { configuration: index });
            self.membership = Membership::NonMember(NonMember::removed(configuration.clone()));
            self.members.leaving = true;
        }
    }

    /// A transfer of leadership has failed. Operators that wait for it learn that.
    pub(crate) fn on_transfer_failed(&mut self) {
        for waiting in core::mem::take(&mut self.members.transfers) {
            let outcome = ManageOutcome::TransferRefused(TransferRefused::TimedOut);
            self.managed(waiting.link, waiting.ticket, outcome);
        }
    }

    /// This server is to be shut down. It transfers its leadership first, so that the cluster does not have to wait for an
    /// election timeout.
    pub(crate) fn on_hand_over(&mut self, now: LocalTime) {
        let handed = matches!(self.transfer(now, None), Ok(_) | Err(TransferRefused::Pending));
        self.stats.handed_over_at_shutdown += u64::from(handed);
        self.members.hand_over = handed.then(|| now + self.options.raft.election_timeout.1 * HAND_OVER);
    }

    /// Returns whether this server is still transferring its leadership, and should not be shut down yet.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        self.members.hand_over.is_some()
    }

    /// Follows changes of the members and of the leader, after consensus has handled everything.
    pub(crate) fn follow_members(&mut self, now: LocalTime) {
        self.end_waiting();
        let Some(raft) = &self.raft else { return };
        let leads = raft.role() == Role::Leader;
        if self.members.leaving && !leads {
            self.members.leaving = false;
            self.disconnect_all(now);
        }
        let Some(raft) = &self.raft else { return };
        // An uncommitted configuration can be undone, and replaced by another one at the same index. So its term counts too.
        let used = raft.configuration().index;
        let committed = self.members.committed_index();
        let configurations = Some(((raft.entry_term(used), used), committed));
        if self.members.linked_for != configurations {
            self.members.linked_for = configurations;
            self.check_links(now);
            self.update_targets(now);
            self.compare_addresses(now);
        }
    }

    /// Answers operators whose request ended with the leadership.
    fn end_waiting(&mut self) {
        let Some(raft) = &self.raft else { return };
        let (term, role, leader, own) = (raft.term(), raft.role(), raft.leader(), raft.server());
        if !raft.is_handing_over() {
            if role == Role::Leader || leader.is_some() {
                self.members.hand_over = None;
            }
            let dropped = self.leader.as_mut().is_some_and(|leader| core::mem::take(&mut leader.dropped));
            if dropped && role == Role::Leader {
                self.resume_commands();
            }
        }
        let leads = |waiting_term| role == Role::Leader && term == waiting_term;
        let unknown: Vec<_> = self.members.changes.extract_if(.., |waiting| !leads(waiting.term)).collect();
        for waiting in unknown {
            self.managed(waiting.link, waiting.ticket, ManageOutcome::Unknown);
        }
        let Some(leader) = leader else { return };
        let over: Vec<_> = self.members.transfers.extract_if(.., |waiting| term > waiting.term).collect();
        for waiting in over {
            let outcome = if leader == own {
                ManageOutcome::TransferRefused(TransferRefused::TimedOut)
            } else {
                ManageOutcome::Transferred(leader)
            };
            self.managed(waiting.link, waiting.ticket, outcome);
        }
    }

    /// Answers all waiting operators, because this server no longer takes part in the cluster.
    pub(crate) fn dismiss_operators(&mut self) {
        let leader = self.leader_address();
        for waiting in core::mem::take(&mut self.members.changes) {
            self.managed(waiting.link, waiting.ticket, ManageOutcome::Unknown);
        }
        for waiting in core::mem::take(&mut self.members.transfers) {
            let refused = TransferRefused::NotLeader { leader: leader.clone() };
            self.managed(waiting.link, waiting.ticket, ManageOutcome::TransferRefused(refused));
        }
        self.members.departed.clear();
        (self.members.next_join, self.members.hand_over, self.members.leaving) = (None, None, false);
    }

    /// Closes the links to servers, and those of clients that a session depends on. These clients are sent to the leader.
    pub(crate) fn disconnect_all(&mut self, now: LocalTime) {
        let response = self.not_leader();
        let links: Vec<(LinkId, bool)> = self
            .links
            .iter()
            .filter_map(|(id, link)| match &link.stage {
                Stage::Client(client) => client.is_served().then_some((id, true)),
                _ => Some((id, false)),
            })
            .collect();
        for (id, client) in links {
            if client {
                self.redirect_reads(id);
                self.respond(id, response.clone());
            }
            self.close(now, id);
        }
    }

    /// Does what is due for members by now: removed ones are disconnected, and this server repeats its requests.
    pub(crate) fn on_members_time(&mut self, now: LocalTime) {
        if self.members.hand_over.is_some_and(|until| until <= now) {
            self.members.hand_over = None;
        }
        let gone: Vec<ServerId> = self
            .members
            .departed
            .iter()
            .filter(|(_, (_, until))| *until <= now)
            .map(|(server, _)| *server)
            .collect();
        for server in &gone {
            self.members.departed.remove(server);
            for link in self.peers.links_of(*server) {
                self.close(now, link);
            }
        }
        if !gone.is_empty() {
            self.update_targets(now);
        }
        self.repeat_join(now);
        self.report_address(now);
    }

    /// Returns a server's record from the configuration in use, or else from the committed one, or from before its removal.
    pub(crate) fn record(&self, server: ServerId) -> Option<&Member> {
        let used = self.configuration().and_then(|configuration| configuration.member(server));
        let committed = || self.members.committed.as_ref().and_then(|committed| committed.member(server));
        let departed = || self.members.departed.get(&server).map(|(member, _)| member);
        used.or_else(committed).or_else(departed)
    }

    /// Chooses the addresses to dial: those of the list, of the configurations in use and committed, and of members removed lately.
    pub(crate) fn update_targets(&mut self, now: LocalTime) {
        let mut wanted: BTreeMap<Address, bool> = BTreeMap::new();
        let has_left = match &self.membership {
            Membership::NonMember(non_member) => non_member.was_removed,
            Membership::Failed(_) => true,
            _ => false,
        };
        if !has_left {
            let listed = self.options.bootstrap.iter().chain(&self.options.join);
            let listed = listed.chain(&self.members.join_addresses);
            wanted.extend(listed.map(|address| (address.clone(), false)));
            let configurations = self.configuration().into_iter().chain(&self.members.committed);
            let members = configurations.flat_map(|configuration| &configuration.members);
            let departed = self.members.departed.values().map(|(member, _)| member);
            let own = self.server().and_then(|own| self.record(own)).map(|own| own.peer_address.clone());
            // Another server may use this one's earlier address now. In that case an operator has listed the address.
            let known = members.chain(departed).map(|member| &member.peer_address);
            let known = known.chain(self.members.moved.addresses.values());
            let known =
                known.filter(|address| own.as_ref() != Some(address) || wanted.contains_key(*address));
            let known: Vec<Address> = known.cloned().collect();
            wanted.extend(known.into_iter().map(|address| (address, true)));
        }
        wanted.remove(&self.options.address);
        self.peers.set_targets(now, wanted);
    }
}

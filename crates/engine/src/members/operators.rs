//! Changes of the configuration and of the leader, as operators request them.

use atomix_protocol::change::{Change, ChangeRefused, Plan, TransferRefused};
use atomix_protocol::client::{ClientResponse, Manage, ManageAction, ManageOutcome, Managed};
use atomix_protocol::{Index, LinkId, ServerId, Term};
use atomix_raft::Role;

use super::{Members, Waiting};
use crate::node::Node;

/// Most waiting requests of operators on one link.
const WAITING: usize = 16;
/// Longest wait of a server that is to be shut down for the next leader: a multiple of the longest election timeout.
const HAND_OVER: u32 = 2;

impl Members {
    /// Handles a request of an operator.
    pub(crate) fn on_manage(&mut self, node: &mut Node, id: LinkId, manage: Manage) {
        let Manage { ticket, action } = manage;
        let busy = self.waiting_on(id) >= WAITING;
        let outcome = match action {
            ManageAction::Plan(change) => plan(node, &change),
            ManageAction::Change(_) if busy => ManageOutcome::ChangeRefused(ChangeRefused::Busy),
            ManageAction::Transfer(_) if busy => ManageOutcome::TransferRefused(TransferRefused::Pending),
            ManageAction::Change(change) => match start_change(node, &change) {
                Ok((term, awaits)) => {
                    self.changes.push(Waiting { link: id, ticket, term, awaits });
                    return;
                }
                Err(refused) => ManageOutcome::ChangeRefused(refused),
            },
            ManageAction::Transfer(to) => match transfer(node, to) {
                Ok(term) => {
                    self.transfers.push(Waiting { link: id, ticket, term, awaits: () });
                    return;
                }
                Err(refused) => ManageOutcome::TransferRefused(refused),
            },
        };
        node.respond(id, ClientResponse::Managed(Managed { ticket, outcome }));
    }

    /// A transfer of leadership has failed. Operators that wait for it learn that.
    pub(crate) fn on_transfer_failed(&mut self, node: &mut Node) {
        for waiting in core::mem::take(&mut self.transfers) {
            let outcome = ManageOutcome::TransferRefused(TransferRefused::TimedOut);
            waiting.answer(node, outcome);
        }
    }

    /// This server is to be shut down. It transfers its leadership first, so that the cluster does not have to wait for an
    /// election timeout.
    pub(crate) fn on_hand_over(&mut self, node: &mut Node) {
        let handed = matches!(transfer(node, None), Ok(_) | Err(TransferRefused::Pending));
        node.stats.handed_over_at_shutdown += u64::from(handed);
        self.hand_over = handed.then(|| node.now + node.options.raft.election_timeout.1 * HAND_OVER);
    }

    pub(crate) fn is_handing_over(&self) -> bool {
        self.hand_over.is_some()
    }

    /// Answers operators whose request ended with the leadership.
    pub(crate) fn end_waiting(&mut self, node: &mut Node) {
        let Some(raft) = &node.raft else { return };
        let (term, role, leader, own) = (raft.term(), raft.role(), raft.leader(), raft.server());
        if !raft.is_handing_over() && (role == Role::Leader || leader.is_some()) {
            self.hand_over = None;
        }
        for waiting in self.changes.extract_if(.., |waiting| role != Role::Leader || term != waiting.term) {
            waiting.answer(node, ManageOutcome::Unknown);
        }
        let Some(leader) = leader else { return };
        for waiting in self.transfers.extract_if(.., |waiting| term > waiting.term) {
            let outcome = if leader == own {
                ManageOutcome::TransferRefused(TransferRefused::TimedOut)
            } else {
                ManageOutcome::Transferred(leader)
            };
            waiting.answer(node, outcome);
        }
    }

    /// Answers all waiting operators, because this server no longer takes part in the cluster.
    pub(crate) fn dismiss_operators(&mut self, node: &mut Node) {
        let leader = node.leader_address();
        for waiting in core::mem::take(&mut self.changes) {
            waiting.answer(node, ManageOutcome::Unknown);
        }
        for waiting in core::mem::take(&mut self.transfers) {
            let refused = TransferRefused::NotLeader { leader: leader.clone() };
            waiting.answer(node, ManageOutcome::TransferRefused(refused));
        }
        node.roster.departed.clear();
        (self.hand_over, self.leaving) = (None, false);
    }

    /// Forgets the requests of a closed link.
    pub(crate) fn forget(&mut self, link: LinkId) {
        self.changes.retain(|waiting| waiting.link != link);
        self.transfers.retain(|waiting| waiting.link != link);
    }

    pub(crate) fn waiting_on(&self, link: LinkId) -> usize {
        let changes = self.changes.iter().filter(|waiting| waiting.link == link).count();
        changes + self.transfers.iter().filter(|waiting| waiting.link == link).count()
    }
}

fn plan(node: &Node, change: &Change) -> ManageOutcome {
    let departed = node.roster.departed_with(change).map(ChangeRefused::AlreadyMember);
    match node.raft.as_ref().filter(|raft| raft.role() == Role::Leader) {
        Some(raft) => {
            let plan = raft.plan(node.now, change);
            let refused = plan.refused.clone().or(departed);
            ManageOutcome::Planned(Box::new(Plan { refused, ..plan }))
        }
        None => {
            let leader = node.leader_address();
            ManageOutcome::ChangeRefused(ChangeRefused::NotLeader { leader })
        }
    }
}

/// Starts a change. Returns its term, and the index of the configuration with which it is complete.
fn start_change(node: &mut Node, change: &Change) -> Result<(Term, Index), ChangeRefused> {
    if let Some(index) = node.unnoted_configuration() {
        return Err(ChangeRefused::Pending(index));
    }
    let departed = node.roster.departed_with(change);
    let begun = match &mut node.raft {
        Some(raft) => match departed.filter(|_| raft.role() == Role::Leader) {
            Some(id) => Err(ChangeRefused::AlreadyMember(id)),
            None => raft.change(node.now, change),
        },
        None => Err(ChangeRefused::NotLeader { leader: None }),
    };
    match begun {
        Ok(entry) => Ok((entry.term, entry.index)),
        // Consensus knows the leader's id, but not its address.
        Err(ChangeRefused::NotLeader { .. }) => {
            Err(ChangeRefused::NotLeader { leader: node.leader_address() })
        }
        Err(refused) => Err(refused),
    }
}

fn transfer(node: &mut Node, to: Option<ServerId>) -> Result<Term, TransferRefused> {
    let begun = match &mut node.raft {
        Some(raft) => raft.transfer(node.now, to).map(|_| raft.term()),
        None => Err(TransferRefused::NotLeader { leader: None }),
    };
    begun.map_err(|refused| match refused {
        TransferRefused::NotLeader { .. } => TransferRefused::NotLeader { leader: node.leader_address() },
        refused => refused,
    })
}

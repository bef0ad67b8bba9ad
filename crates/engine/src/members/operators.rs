//! Handles operators' requests for membership changes and leadership transfers (R7).

use atomix_protocol::autopilot::Intent;
use atomix_protocol::change::{ChangeRefused, TransferRefused};
use atomix_protocol::client::{ClientResponse, Manage, ManageAction, ManageOutcome, Managed};
use atomix_protocol::{LinkId, ServerId, Term};
use atomix_raft::Role;

use super::requests::Purpose;
use super::{Members, OperatorRequest};
use crate::node::Node;
use crate::reports::audit;

/// The maximum number of pending operator requests on one connection.
const MAX_WAITING: usize = 16;
/// How long a leader that is shutting down waits for the next leader, as a multiple of the maximum election
/// timeout.
const SHUTDOWN_WAIT: u32 = 2;

impl Members {
    pub(crate) fn on_manage(&mut self, node: &mut Node, id: LinkId, manage: Manage) {
        let Manage { ticket, action } = manage;
        let busy = self.waiting_on(id) >= MAX_WAITING;
        let outcome = match action {
            ManageAction::Plan(_) | ManageAction::Change(_) if busy => {
                ManageOutcome::ChangeRefused(ChangeRefused::Busy)
            }
            ManageAction::Transfer(_) if busy => ManageOutcome::TransferRefused(TransferRefused::Pending),
            ManageAction::Plan(change) => {
                return self.request(node, change, Purpose::Plan { link: id, ticket });
            }
            ManageAction::Change(change) => {
                return self.request(node, change, Purpose::Change { link: id, ticket });
            }
            ManageAction::Transfer(to) => {
                let started = transfer(node, to);
                // Don't audit these rejections, because the client retries the same request after them.
                if !matches!(started, Err(TransferRefused::NotLeader { .. } | TransferRefused::Changing)) {
                    let successor = to.map_or("any voter".into(), |server| format!("server {server}"));
                    audit::report(node, id, "member-transfer", successor, audit::begun_or_refused(&started));
                }
                match started {
                    Ok(term) => {
                        return self.transfers.push(OperatorRequest { link: id, ticket, term, awaits: () });
                    }
                    Err(refused) => ManageOutcome::TransferRefused(refused),
                }
            }
        };
        node.respond(id, ClientResponse::Managed(Managed { ticket, outcome }));
    }

    /// Tells the operators who are waiting for a leadership transfer that it failed.
    pub(crate) fn on_transfer_failed(&mut self, node: &mut Node) {
        for waiting in core::mem::take(&mut self.transfers) {
            waiting.answer(node, ManageOutcome::TransferRefused(TransferRefused::TimedOut));
        }
    }

    /// Transfers leadership before this server shuts down, so that the cluster doesn't have to wait for an
    /// election timeout.
    pub(crate) fn on_hand_over(&mut self, node: &mut Node) {
        // If another voter is also stopping, choose a successor that will keep running, to avoid a second
        // transfer.
        let others = node.configuration().into_iter().flat_map(|configuration| configuration.voters());
        let (staying, stopping): (Vec<_>, Vec<_>) = others
            .filter(|voter| node.peers.reaches(*voter))
            .partition(|voter| node.intent_of(*voter) == Intent::Stay);
        let successor = staying.first().copied().filter(|_| !stopping.is_empty());
        let is_transferring = matches!(transfer(node, successor), Ok(_) | Err(TransferRefused::Pending));
        node.stats.handed_over_at_shutdown += u64::from(is_transferring);
        self.shutdown_until =
            is_transferring.then(|| node.now + node.options.raft.election_timeout.1 * SHUTDOWN_WAIT);
    }

    pub(crate) fn is_handing_over(&self) -> bool {
        self.shutdown_until.is_some()
    }

    /// Responds to the operators whose requests were ended by a leader change.
    pub(crate) fn end_waiting(&mut self, node: &mut Node) {
        let Some(raft) = &node.raft else { return };
        let term = raft.term();
        let role = raft.role();
        let leader = raft.leader();
        let own = raft.server();
        // A shutdown can proceed once the transfer has failed or the next leader is known.
        if !raft.is_handing_over() && (role == Role::Leader || leader.is_some()) {
            self.shutdown_until = None;
        }
        // The outcome is unknown, because the next leader may still complete the change.
        for waiting in self.changes.extract_if(.., |waiting| role != Role::Leader || term != waiting.term) {
            waiting.answer(node, ManageOutcome::Unknown);
        }
        let Some(leader) = leader else { return };
        for waiting in self.transfers.extract_if(.., |waiting| term > waiting.term) {
            let outcome = if leader == own {
                // This server won the next election itself, so the transfer failed.
                ManageOutcome::TransferRefused(TransferRefused::TimedOut)
            } else {
                ManageOutcome::Transferred(leader)
            };
            waiting.answer(node, outcome);
        }
    }

    /// Responds to all waiting operators, because this server no longer participates in the cluster.
    pub(crate) fn dismiss_operators(&mut self, node: &mut Node) {
        self.decide_requests(node);
        let leader = node.leader_address();
        for waiting in core::mem::take(&mut self.changes) {
            waiting.answer(node, ManageOutcome::Unknown);
        }
        for waiting in core::mem::take(&mut self.transfers) {
            let refused = TransferRefused::NotLeader { leader: leader.clone() };
            waiting.answer(node, ManageOutcome::TransferRefused(refused));
        }
        node.roster.departed.clear();
        self.shutdown_until = None;
        self.leaving = false;
    }

    /// Drops the pending changes and transfers of a closed connection.
    pub(crate) fn forget(&mut self, link: LinkId) {
        self.changes.retain(|waiting| waiting.link != link);
        self.transfers.retain(|waiting| waiting.link != link);
    }

    pub(crate) fn waiting_on(&self, link: LinkId) -> usize {
        let requests = self.requests.iter().filter(|request| request.purpose.link() == Some(link)).count();
        let changes = self.changes.iter().filter(|waiting| waiting.link == link).count();
        requests + changes + self.transfers.iter().filter(|waiting| waiting.link == link).count()
    }
}

/// Starts a leadership transfer, and returns the current term.
fn transfer(node: &mut Node, to: Option<ServerId>) -> Result<Term, TransferRefused> {
    let now = node.now;
    let not_leader = TransferRefused::NotLeader { leader: node.leader_address() };
    let raft = node.raft.as_mut().filter(|raft| raft.role() == Role::Leader).ok_or(not_leader)?;
    raft.transfer(now, to).map(|_| raft.term())
}

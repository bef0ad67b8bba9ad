//! Manages the cluster's membership: carries out membership changes and leadership transfers, and reacts to
//! each new configuration.

pub(crate) mod fitness;
mod joins;
pub(crate) mod mixed_disks;
mod moved;
pub(crate) mod new_address;
mod operators;
pub(crate) mod presence;
mod requests;
pub(crate) mod retired;

use atomix_protocol::client::{ClientResponse, ManageOutcome, Managed};
use atomix_protocol::{Configuration, Index, LinkId, LocalTime, ServerId, Term};
use atomix_raft::Role;

use self::presence::Presences;
use self::requests::ChangeRequest;
use crate::node::Node;
use crate::node::membership::{Membership, NonMember};
use crate::output::Notice;

/// How long a removed server may still connect, as a multiple of the maximum election timeout. This gives the
/// server time to learn of its removal.
const GRACE: u32 = 10;

/// The membership changes and leadership transfers that are in progress.
#[derive(Debug, Default)]
pub(crate) struct Members {
    pub(crate) presences: Presences,
    /// Requested changes that are waiting for a heartbeat round, oldest first.
    requests: Vec<ChangeRequest>,
    /// Operators who are waiting for a change that has started, each with the index of its first
    /// configuration. The change is complete once a configuration that isn't joint is committed at or after
    /// that index.
    changes: Vec<OperatorRequest<Index>>,
    /// Operators who are waiting for a leadership transfer.
    transfers: Vec<OperatorRequest<()>>,
    /// During a shutdown, the time when this server stops waiting for the next leader.
    shutdown_until: Option<LocalTime>,
    /// Whether this server was removed and must close its connections as soon as it is no longer the leader.
    leaving: bool,
    /// The configurations that the connections were last checked against: the term and index of the current
    /// one, and the index of the committed one.
    linked_for: Option<((Option<Term>, Index), Index)>,
    /// The time when this server next reports its own new address.
    next_report: Option<LocalTime>,
    /// Whether this server already transferred leadership so that another leader could record its new
    /// address.
    has_transferred: bool,
}

/// An operator's request that is still waiting for its response.
#[derive(Debug)]
struct OperatorRequest<T> {
    link: LinkId,
    ticket: u64,
    /// The term in which the leader accepted the request.
    term: Term,
    awaits: T,
}

impl<T> OperatorRequest<T> {
    fn answer(self, node: &mut Node, outcome: ManageOutcome) {
        node.respond(self.link, ClientResponse::Managed(Managed { ticket: self.ticket, outcome }));
    }
}

impl Members {
    /// Handles a newly committed configuration. Ignores known ones, which Raft reports again after a restart.
    pub(crate) fn on_configuration_committed(&mut self, node: &mut Node, configuration: &Configuration) {
        let before = node.roster.committed.as_ref();
        if before.is_some_and(|before| before.index >= configuration.index) {
            return;
        }
        let until = node.now + node.options.raft.election_timeout.1 * GRACE;
        for member in before.into_iter().flat_map(|before| &before.members) {
            if configuration.member(member.id).is_none() {
                node.roster.departed.insert(member.id, (member.clone(), until));
            }
        }
        node.roster.committed = Some(configuration.clone());
        let exists =
            |id: &ServerId| configuration.member(*id).is_some() || id.0 >= configuration.next_server_id;
        node.roster.profiles.retain(|id, _| exists(id));
        node.roster.disks.retain(|id, _| exists(id));
        node.roster.undeclared_ephemeral.retain(exists);
        node.roster.processes.retain(|id, _| exists(id));

        // Reevaluate the feature versions, because the server that didn't support one may have been removed.
        node.levels.changed();
        let joint = configuration.outgoing_voters.is_some();
        let index = configuration.index;
        let members = configuration.members.len();
        node.notice(Notice::Configuration { index, members, joint });
        // A joint configuration is only the first half of a change.
        if joint {
            return;
        }
        let clients: Vec<LinkId> = node.links.clients().map(|(id, _)| id).collect();
        node.tell_servers(&clients);
        for waiting in self.changes.extract_if(.., |waiting| waiting.awaits <= index) {
            waiting.answer(node, ManageOutcome::Changed(configuration.clone()));
        }
        let left = node.raft.as_ref().is_some_and(|raft| configuration.member(raft.server()).is_none());
        if left && matches!(node.membership, Membership::Member { .. }) {
            node.stats.left += 1;
            node.notice(Notice::Removed { configuration: index });
            node.membership = Membership::NonMember(NonMember::removed(configuration.clone()));
            self.leaving = true;
        }
    }

    /// Returns `true` once, when this server has been removed and is no longer the leader.
    pub(crate) fn take_departure(&mut self, node: &Node) -> bool {
        // A removed leader needs its connections until it has transferred leadership.
        let has_stepped_down = node.raft.as_ref().is_some_and(|raft| raft.role() != Role::Leader);
        has_stepped_down && core::mem::take(&mut self.leaving)
    }

    /// Returns `true` once after each change to the current or the committed configuration.
    pub(crate) fn take_new_configuration(&mut self, node: &Node) -> bool {
        let Some(raft) = &node.raft else { return false };
        // An uncommitted configuration can be replaced by a different one at the same index, so compare the
        // term too.
        let used = raft.configuration().index;
        let configurations = ((raft.entry_term(used), used), node.roster.committed_index());
        self.linked_for.replace(configurations) != Some(configurations)
    }

    /// Handles expired deadlines: stops waiting for the next leader during a shutdown, and disconnects
    /// removed members.
    pub(crate) fn on_time(&mut self, node: &mut Node) {
        let now = node.now;
        self.shutdown_until.take_if(|until| *until <= now);
        let gone = node.roster.departed.extract_if(.., |_, (_, until)| *until <= now);
        let gone: Vec<ServerId> = gone.map(|(server, _)| server).collect();
        for server in &gone {
            for link in node.peers.links_of(*server) {
                node.close(link);
            }
        }
        if !gone.is_empty() {
            node.update_targets();
        }
    }

    pub(crate) fn next_deadline(&self, node: &Node) -> Option<LocalTime> {
        let departed = node.roster.departed.values().map(|(_, until)| *until);
        departed.chain(self.shutdown_until).chain(self.next_report).chain(self.next_request_deadline()).min()
    }
}

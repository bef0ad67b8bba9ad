//! Keeping members: changes of the configuration and of the leader, and what follows from a new
//! configuration.

pub(crate) mod fitness;
mod joins;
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

/// How long a removed server may still connect, to learn of its removal: a multiple of the maximum election
/// timeout.
const GRACE: u32 = 10;

/// Changes of members that are in progress.
#[derive(Debug, Default)]
pub(crate) struct Members {
    pub(crate) presences: Presences,
    /// Changes that wait for a round, oldest first.
    requests: Vec<ChangeRequest>,
    /// Operators that wait for a change. The change is complete with a configuration of that index.
    changes: Vec<OperatorRequest<Index>>,
    /// Operators that wait for another leader.
    transfers: Vec<OperatorRequest<()>>,
    /// Until when a server that is to be shut down waits for the next leader.
    shutdown_until: Option<LocalTime>,
    /// Whether this server was removed, and closes its links as soon as it no longer leads.
    leaving: bool,
    /// The configurations for which links were last chosen: the one in use, and the committed one.
    linked_for: Option<((Option<Term>, Index), Index)>,
    /// When to report this server's own new address again.
    next_report: Option<LocalTime>,
    /// Whether this server has transferred leadership once, so that another leader can log its new address.
    has_transferred: bool,
}

/// A request of an operator that is not answered yet.
#[derive(Debug)]
struct OperatorRequest<T> {
    link: LinkId,
    ticket: u64,
    /// Term in which the leader accepted the request.
    term: Term,
    awaits: T,
}

impl<T> OperatorRequest<T> {
    fn answer(self, node: &mut Node, outcome: ManageOutcome) {
        node.respond(self.link, ClientResponse::Managed(Managed { ticket: self.ticket, outcome }));
    }
}

impl Members {
    /// A configuration is committed. After a restart, consensus reports known ones again.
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
        node.roster.processes.retain(|id, _| exists(id));

        // A server whose program lacked a level may have been removed.
        node.levels.changed();
        let joint = configuration.outgoing_voters.is_some();
        let index = configuration.index;
        let members = configuration.members.len();
        node.notice(Notice::Configuration { index, members, joint });
        // The change is complete only with the next configuration.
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

    /// Returns true once, when this server was removed and no longer leads.
    pub(crate) fn take_departure(&mut self, node: &Node) -> bool {
        // A removed leader needs its links until it has transferred the leadership.
        let has_stepped_down = node.raft.as_ref().is_some_and(|raft| raft.role() != Role::Leader);
        has_stepped_down && core::mem::take(&mut self.leaving)
    }

    /// Returns true once after each change of the configuration in use, or of the committed one.
    pub(crate) fn take_new_configuration(&mut self, node: &Node) -> bool {
        let Some(raft) = &node.raft else { return false };
        // An uncommitted configuration can be undone, and replaced by another one at the same index. So its
        // term counts too.
        let used = raft.configuration().index;
        let configurations = ((raft.entry_term(used), used), node.roster.committed_index());
        self.linked_for.replace(configurations) != Some(configurations)
    }

    /// Does what is due by now: a transfer of leadership is given up, and removed members are disconnected.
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

//! Members that have moved: they answer at another address than the configuration names.
//!
//! A server that moves keeps its data directory, and so its vote. The others find it through their lists, or
//! through its own report. The leader then writes the new address into the configuration.

use atomix_protocol::bootstrap::BootstrapMessage;
use atomix_protocol::change::NewMember;
use atomix_protocol::codec::Frame;
use atomix_protocol::{Address, LinkId, Member, ServerId};
use atomix_raft::Role;

use super::{Members, retired};
use crate::forming::REPEAT;
use crate::node::Node;
use crate::output::Notice;

impl Members {
    /// Forgets the new addresses that the configuration in use contains, and reports this server's own one if
    /// that is missing.
    pub(crate) fn compare_addresses(&mut self, node: &mut Node) {
        let Some(configuration) = node.configuration().cloned() else { return };
        let is_new = |server: &ServerId, address: &Address| match configuration.member(*server) {
            Some(member) => member.peer_address != *address,
            // The configuration may be too old to name this server. With a lower id it was removed.
            None => server.0 >= configuration.next_server_id,
        };
        node.roster.moved.retain(|server, address| is_new(server, address));
        if has_moved(node) {
            self.next_report.get_or_insert(node.now);
        } else {
            self.next_report = None;
        }
    }

    /// Reports this server's new address to the others, until the configuration names it.
    pub(crate) fn report_address(&mut self, node: &mut Node) {
        let is_due = self.next_report.take_if(|at| *at <= node.now).is_some();
        if !is_due || !has_moved(node) {
            return;
        }
        self.next_report = Some(node.now + REPEAT);
        let Some(own) = node.server() else { return };
        let Some(kind) = node.record(own).map(|record| record.kind) else { return };
        let record = NewMember { kind, ..node.join_request() };
        let links: Vec<LinkId> = node.peers.outgoing.values().copied().collect();
        for link in links {
            node.send(link, &Frame::Bootstrap(BootstrapMessage::Join(record.clone())));
        }
        if node.raft.as_ref().is_some_and(|raft| raft.role() == Role::Leader) {
            self.move_leader(node, own, &record);
        }
    }

    /// Transfers leadership once, so that another leader logs this server's new address. A leader does not
    /// know whether the others reach it there.
    fn move_leader(&mut self, node: &mut Node, own: ServerId, new: &NewMember) {
        if !node.is_established() {
            return;
        }
        let is_reached = node.record(own).is_some_and(|record| record.peer_address == new.peer_address);
        if is_reached || node.is_majority_alone() {
            return relocate(node, own, new);
        }
        // A successor that has moved as well would transfer leadership in its turn.
        let mut moved = node.roster.moved.keys();
        let waits = moved.any(|server| node.peers.reaches(*server));
        if !waits
            && !self.has_transferred
            && let Some(raft) = &mut node.raft
        {
            self.has_transferred = raft.transfer(node.now, None).is_ok();
        }
    }
}

/// Returns whether this server's record names another address than its own.
fn has_moved(node: &Node) -> bool {
    let record = node.server().and_then(|own| node.configuration()?.member(own));
    record.is_some_and(|record| is_elsewhere(record, &node.options.address, &node.options.client_address))
}

/// Takes a member's report of its address. Returns whether the member has moved.
pub(crate) fn on_new_address(node: &mut Node, server: ServerId, new: &NewMember) -> bool {
    let Some(record) = node.record(server) else { return false };
    if !is_elsewhere(record, &new.peer_address, &new.client_address) {
        return false;
    }
    let dialed = node.peers.outgoing.get(&server).and_then(|link| node.links.link(*link)?.dialed.clone());
    // A seed may be another name of the new address, as an IP address is of a host name.
    let is_new_seed = |dialed: &Address| {
        node.options.autopilot.is_some()
            && node.options.join.contains(dialed)
            && *dialed != record.peer_address
    };
    match dialed {
        // This server reaches the member there, so the others can too.
        Some(dialed) if dialed == new.peer_address || is_new_seed(&dialed) => {
            if node.is_established() && node.unnoted_configuration().is_none() {
                relocate(node, server, new);
            }
        }
        // The member still answers at an earlier address.
        Some(_) => {}
        None => {
            node.roster.moved.insert(server, new.peer_address.clone());
            node.update_targets();
        }
    }
    true
}

/// Writes the addresses of a member into the configuration. If this leader can't do that now, the member
/// repeats its report.
fn relocate(node: &mut Node, server: ServerId, new: &NewMember) {
    if retired::before_move(node, server, &new.peer_address).is_err() {
        return;
    }
    let Some(raft) = &mut node.raft else { return };
    if raft.relocate(node.now, server, &new.peer_address, &new.client_address).is_ok() {
        node.notice(Notice::Moved { server, address: new.peer_address.clone() });
    }
}

fn is_elsewhere(record: &Member, peer_address: &Address, client_address: &Address) -> bool {
    record.peer_address != *peer_address || record.client_address != *client_address
}

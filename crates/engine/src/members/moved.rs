//! Handles members that have *moved*, which means that they run at a different address than the configuration
//! records.
//!
//! A server that moves keeps its data directory, and therefore its vote. The other members find it through
//! their listed addresses or through its own report. The leader records the new address in the configuration
//! once [`new_address`] decides that this is safe.

use atomix_protocol::bootstrap::BootstrapMessage;
use atomix_protocol::change::NewMember;
use atomix_protocol::codec::Frame;
use atomix_protocol::{Address, LinkId, Member, ServerId};
use atomix_raft::Role;

use super::new_address::{self, Decision};
use super::presence::Presences;
use super::{Members, retired};
use crate::forming::REPEAT;
use crate::node::Node;
use crate::output::Notice;

impl Members {
    /// Forgets the new addresses that the current configuration now records. Starts reporting this server's
    /// own address if the configuration has a different one.
    pub(crate) fn compare_addresses(&mut self, node: &mut Node) {
        let Some(configuration) = node.configuration().cloned() else { return };
        let is_new = |server: &ServerId, address: &Address| match configuration.member(*server) {
            Some(member) => member.peer_address != *address,
            // An ID that hasn't been assigned yet means that this configuration is too old to include the
            // server. A lower ID means that the server was removed.
            None => server.0 >= configuration.next_server_id,
        };
        node.roster.moved.retain(|server, address| is_new(server, address));
        node.roster.address_checks.retain(|server, check| {
            configuration.member(*server).is_some_and(|member| member.peer_address == check.recorded.address)
        });
        if has_moved(node) {
            self.next_report.get_or_insert(node.now);
        } else {
            self.next_report = None;
        }
    }

    /// Periodically reports this server's new address to the other members until the configuration records
    /// it.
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

    /// Records this leader's own new address. If the voters can't confirm the new address and the old one no
    /// longer works, transfers leadership so that another leader can record it. The transfer happens at most
    /// once.
    fn move_leader(&mut self, node: &mut Node, own: ServerId, new: &NewMember) {
        if !node.is_established() {
            return;
        }
        let is_reached = node.record(own).is_some_and(|record| record.peer_address == new.peer_address);
        if is_reached || node.is_majority_alone() {
            return relocate(node, own, new);
        }
        match new_address::check(node, &self.presences, own, None, &new.peer_address) {
            Decision::Record => return relocate(node, own, new),
            Decision::Wait => return,
            Decision::LeaveToSuccessor => {}
        }
        // Don't transfer leadership while another connected member also has an unrecorded address. If that
        // member became the leader, it might just transfer leadership again.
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

/// Returns whether the configuration records a different server or client address than this server now uses.
fn has_moved(node: &Node) -> bool {
    let record = node.server().and_then(|own| node.configuration()?.member(own));
    record.is_some_and(|record| is_elsewhere(record, &node.options.address, &node.options.client_address))
}

/// Handles a member's report of its address, which arrived on `link`. Returns whether the member has moved.
pub(super) fn on_new_address(
    node: &mut Node,
    presences: &Presences,
    link: LinkId,
    server: ServerId,
    new: &NewMember,
) -> bool {
    let Some(record) = node.record(server) else { return false };
    if !is_elsewhere(record, &new.peer_address, &new.client_address) {
        return false;
    }
    let is_same_for_servers = record.peer_address == new.peer_address;
    if !node.peers.reaches(server) {
        node.roster.moved.insert(server, new.peer_address.clone());
        node.update_targets();
    }
    let is_safe = if is_same_for_servers {
        new_address::is_connected_at(node, link, &new.peer_address)
    } else {
        new_address::check(node, presences, server, Some(link), &new.peer_address) == Decision::Record
    };
    if is_safe && node.is_established() && node.unnoted_configuration().is_none() {
        relocate(node, server, new);
    }
    true
}

/// Records a member's new addresses in the configuration. A failure can be ignored, because the member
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

//! Members that have moved: they answer at another address than the configuration names.
//!
//! A server that moves keeps its data directory, and so its vote. The others find it through their lists, or through its own
//! report. The leader then writes the new address into the configuration.

use atomix_protocol::bootstrap::BootstrapMessage;
use atomix_protocol::change::NewMember;
use atomix_protocol::codec::Frame;
use atomix_protocol::{Address, LinkId, LocalTime, Member, ServerId};
use atomix_raft::Role;

use crate::bootstrap::REPEAT;
use crate::engine::Engine;
use crate::output::Notice;

impl Engine {
    /// Notes the address at which a member answered. If the member is connected at no other address, it is dialled there until
    /// the configuration names that address.
    pub(crate) fn note_address(&mut self, now: LocalTime, server: ServerId, address: &Address) {
        // A configuration that is too old to name the member does not name its address either.
        if self.record(server).is_some_and(|record| record.peer_address == *address) {
            if self.members.moved.addresses.remove(&server).is_some() {
                self.update_targets(now);
            }
        } else if !self.peers.outgoing.contains_key(&server) {
            self.members.moved.addresses.insert(server, address.clone());
            self.update_targets(now);
        }
    }

    /// Returns whether this server's record names another address than its own.
    fn has_moved(&self) -> bool {
        let record = self.server().and_then(|own| self.configuration()?.member(own));
        record.is_some_and(|record| is_elsewhere(record, &self.options.address, &self.options.client_address))
    }

    /// Forgets the new addresses that the configuration in use contains, and reports this server's own one if that is missing.
    pub(crate) fn compare_addresses(&mut self, now: LocalTime) {
        let Some(configuration) = self.configuration().cloned() else { return };
        let is_new = |server: &ServerId, address: &Address| match configuration.member(*server) {
            Some(member) => member.peer_address != *address,
            None => server.0 >= configuration.next_server_id,
        };
        self.members.moved.addresses.retain(|server, address| is_new(server, address));
        let due = self.has_moved().then(|| self.members.moved.next_report.unwrap_or(now));
        self.members.moved.next_report = due;
    }

    /// Reports this server's new address to the others, until the configuration names it.
    pub(crate) fn report_address(&mut self, now: LocalTime) {
        if self.members.moved.next_report.is_none_or(|at| at > now) {
            return;
        }
        self.members.moved.next_report = self.has_moved().then(|| now + REPEAT);
        let Some(own) = self.server().filter(|_| self.members.moved.next_report.is_some()) else { return };
        let Some(kind) = self.record(own).map(|record| record.kind) else { return };
        let record = NewMember { kind, ..self.join_request() };
        let links: Vec<LinkId> = self.peers.outgoing.values().copied().collect();
        for link in links {
            self.send(link, &Frame::Bootstrap(BootstrapMessage::Join(record.clone())));
        }
        if self.raft.as_ref().is_some_and(|raft| raft.role() == Role::Leader) {
            self.move_leader(now, own, &record);
        }
    }

    /// Transfers leadership once, so that another leader logs this server's new address. A leader does not know whether the
    /// others reach it there.
    fn move_leader(&mut self, now: LocalTime, own: ServerId, new: &NewMember) {
        if !self.is_established() {
            return;
        }
        let is_reached = self.record(own).is_some_and(|record| record.peer_address == new.peer_address);
        if is_reached || self.is_majority_alone() {
            self.relocate(now, own, new);
            return;
        }
        // A successor that has moved as well would transfer leadership in its turn.
        let mut moved = self.members.moved.addresses.keys();
        let waits = moved.any(|server| self.peers.outgoing.contains_key(server));
        if !waits
            && !self.members.moved.handed_over
            && let Some(raft) = &mut self.raft
        {
            self.members.moved.handed_over = raft.transfer(now, None).is_ok();
        }
    }

    /// Takes a member's report of its address. Returns whether the member has moved.
    pub(crate) fn on_new_address(&mut self, now: LocalTime, server: ServerId, new: &NewMember) -> bool {
        let Some(record) = self.record(server) else { return false };
        if !is_elsewhere(record, &new.peer_address, &new.client_address) {
            return false;
        }
        let dialed = self.peers.outgoing.get(&server).and_then(|link| self.links.link(*link)?.dialed.clone());
        match dialed {
            // This server reaches the member there, so the others can too.
            Some(dialed) if dialed == new.peer_address => {
                if self.is_established() && self.unnoted_configuration().is_none() {
                    self.relocate(now, server, new);
                }
            }
            // The member still answers at an earlier address.
            Some(_) => {}
            None => {
                self.members.moved.addresses.insert(server, new.peer_address.clone());
                self.update_targets(now);
            }
        }
        true
    }

    /// Writes the addresses of a member into the configuration. If this leader can't do that now, the member repeats its report.
    fn relocate(&mut self, now: LocalTime, server: ServerId, new: &NewMember) {
        let Some(raft) = &mut self.raft else { return };
        if raft.relocate(now, server, &new.peer_address, &new.client_address).is_ok() {
            self.stats.relocations += 1;
            self.notice(Notice::Moved { server, address: new.peer_address.clone() });
        }
    }
}

fn is_elsewhere(record: &Member, peer_address: &Address, client_address: &Address) -> bool {
    (&record.peer_address, &record.client_address) != (peer_address, client_address)
}

//! The records of the members, and the addresses at which this server dials them.

use std::collections::BTreeMap;

use atomix_protocol::autopilot::Intent;
use atomix_protocol::{Address, Member, ServerId};

use super::Node;
use super::membership::Membership;

impl Node {
    /// Returns a server's record from the configuration in use, or else from the committed one, or from
    /// before its removal.
    pub(crate) fn record(&self, server: ServerId) -> Option<&Member> {
        let used = self.configuration().and_then(|configuration| configuration.member(server));
        let committed = || self.roster.committed.as_ref().and_then(|committed| committed.member(server));
        let departed = || self.roster.departed.get(&server).map(|(member, _)| member);
        used.or_else(committed).or_else(departed)
    }

    /// Chooses the addresses to dial: those of the list, of the configurations in use and committed, and of
    /// members removed lately.
    pub(crate) fn update_targets(&mut self) {
        // The value is whether a member should answer at the address.
        let mut wanted: BTreeMap<Address, bool> = BTreeMap::new();
        let has_left = match &self.membership {
            // A server that has started from seeds asks the leader whether it may join again.
            Membership::NonMember(non_member) => {
                non_member.was_removed
                    && (self.options.autopilot.is_none() || self.roster.intent != Intent::Stay)
            }
            Membership::Failed(_) => true,
            _ => false,
        };
        if !has_left {
            let listed = self.options.bootstrap.iter().chain(&self.options.join);
            let listed = listed.chain(&self.roster.join_addresses).chain(&self.roster.discovered);
            let listed =
                listed.chain(self.peers.targets.values().filter_map(|target| target.referral.as_ref()));
            wanted.extend(listed.map(|address| (address.clone(), false)));
            let configurations = self.configuration().into_iter().chain(&self.roster.committed);
            let members = configurations.flat_map(|configuration| &configuration.members);
            let departed = self.roster.departed.values().map(|(member, _)| member);
            let own = self.server().and_then(|own| self.record(own)).map(|own| own.peer_address.clone());
            // Another server may use this one's earlier address now. In that case an operator has listed the
            // address.
            let known = members.chain(departed).map(|member| &member.peer_address);
            let known = known.chain(self.roster.moved.values());
            let known =
                known.filter(|address| own.as_ref() != Some(address) || wanted.contains_key(*address));
            let known: Vec<Address> = known.cloned().collect();
            wanted.extend(known.into_iter().map(|address| (address, true)));
        }
        wanted.remove(&self.options.address);
        self.peers.set_targets(self.now, wanted);
    }

    /// Notes the address at which a member answered. If the member is connected at no other address, it is
    /// dialled there until the configuration names that address.
    pub(crate) fn note_address(&mut self, server: ServerId, address: &Address) {
        self.peers.note_server(address, server);
        // A configuration that is too old to name the member does not name its address either.
        if self.record(server).is_some_and(|record| record.peer_address == *address) {
            if self.roster.moved.remove(&server).is_some() {
                self.update_targets();
            }
        } else if !self.peers.reaches(server) {
            self.roster.moved.insert(server, address.clone());
            self.update_targets();
        }
    }
}

//! Looks up members' records, and decides which addresses this server dials.

use std::collections::BTreeMap;

use atomix_protocol::autopilot::Intent;
use atomix_protocol::{Address, Member, ServerId};

use super::Node;
use super::membership::Membership;

impl Node {
    /// Returns a server's member record. Looks in the current configuration first, then in the committed one,
    /// and finally among the recently removed members.
    pub(crate) fn record(&self, server: ServerId) -> Option<&Member> {
        let used = self.configuration().and_then(|configuration| configuration.member(server));
        let committed = || self.roster.committed.as_ref().and_then(|committed| committed.member(server));
        let departed = || self.roster.departed.get(&server).map(|(member, _)| member);
        used.or_else(committed).or_else(departed)
    }

    /// Recomputes the addresses to dial. These include the listed servers, the members of the current and
    /// committed configurations, and recently removed members.
    pub(crate) fn update_targets(&mut self) {
        // Each value says whether a member is expected at that address.
        let mut wanted: BTreeMap<Address, bool> = BTreeMap::new();
        let has_left = match &self.membership {
            // A removed server that was started from seeds keeps dialing, to ask the leader whether it may
            // rejoin.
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
            // Skip this server's own recorded address, unless it is also listed. If this server moved,
            // another server may be using that address now.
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

    /// Records the address at which a member responded.
    ///
    /// If that isn't the member's recorded address, and the member isn't connected at any other, this server
    /// keeps dialing it there until the configuration is updated.
    pub(crate) fn note_address(&mut self, server: ServerId, address: &Address) {
        self.peers.note_server(address, server);
        // Treat the address as new unless the configuration records it. That includes the case where this
        // server's configuration is too old to contain the member.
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

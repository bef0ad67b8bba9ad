//! Chooses the addresses to which this server refers clients (U8).
//!
//! A cloned cluster has the same cluster ID as the original, and its configuration still contains the
//! original servers' addresses. A client that can't compare cluster names would mistake a server at such an
//! address for a member of the clone, so doubtful addresses are withheld.

use atomix_protocol::client::{ClientResponse, Servers};
use atomix_protocol::status::Status;
use atomix_protocol::{Address, LinkId, Member, MemberKind, Term};

use super::Node;
use crate::autopilot::removal;
use crate::connections::former_address;

impl Node {
    /// Returns the address at which clients should look for a member, or `None` if that address may lead to
    /// another cluster.
    pub(crate) fn referral_to(&self, member: &Member) -> Option<Address> {
        let is_moving = former_address::is_moving(self);
        if Some(member.id) == self.server() {
            return Some(
                if is_moving { &self.options.client_address } else { &member.client_address }.clone(),
            );
        }
        // A server whose address changed may be a clone. If this server or the member changed its address,
        // refer clients to the member only while this server has a connection to the member's recorded
        // address.
        let is_doubtful = is_moving || self.roster.moved.contains_key(&member.id);
        let is_unconfirmed = is_doubtful && self.peers.open_since(&member.peer_address).is_none();
        let is_usable = !is_unconfirmed
            && !self.is_rival(member)
            && !self.peers.leads_to_other_cluster(&member.peer_address);
        is_usable.then(|| member.client_address.clone())
    }

    /// Returns whether the server at a member's address considers this server removed, even though this
    /// server has a leader.
    ///
    /// This is how a clone notices the original cluster if the cloned member was since replaced there. The
    /// check of its former address (I7) finds no duplicate in that case.
    fn is_rival(&self, member: &Member) -> bool {
        let mut refusals = self.peers.refusals().filter(|(address, _)| **address == member.peer_address);
        self.known_leader().is_some() && refusals.any(|(_, detail)| removal::is_reported_in(detail))
    }

    /// Removes the client addresses that may belong to another cluster from a status.
    ///
    /// This is needed because `atomix member` sends its change to whichever leader it finds at those
    /// addresses. A client that asked for the cluster's name can recognize a different name itself.
    pub(crate) fn omit_foreign_addresses(&self, id: LinkId, status: &mut Status) {
        let ignores_name = self.options.cluster_name.is_some()
            && self.links.link(id).is_some_and(|link| !link.naming.has_sent);
        for member in &mut status.members {
            let may_be_foreign =
                former_address::is_moving(self) || self.peers.leads_to_other_cluster(&member.peer_address);
            if (ignores_name && may_be_foreign) || self.is_rival(member) {
                member.client_address = self.referral_to(member).unwrap_or_default();
            }
        }
    }

    /// Sends clients the members' addresses, because the addresses that a client was started with may all be
    /// replaced over time. A removed server does this too.
    pub(crate) fn tell_servers(&mut self, links: &[LinkId]) {
        let Some(configuration) = self.roster.committed.as_ref().or(self.configuration()) else { return };
        let of_kind = |kind| configuration.members.iter().filter(move |member| member.kind == kind);
        // Leave out reserve members, because they may not know the leader.
        let members = of_kind(MemberKind::Voter).chain(of_kind(MemberKind::Learner));
        let addresses = members.filter_map(|member| self.referral_to(member)).collect();
        let servers = ClientResponse::Servers(Servers { configuration: configuration.index, addresses });
        for id in links {
            if !self.links.is_unconfirmed(*id) {
                self.respond(*id, servers.clone());
            }
        }
    }

    /// Returns the leader's client address, if known. A leader returns its own address only once it is
    /// established.
    pub(crate) fn leader_address(&self) -> Option<Address> {
        if let Some(failed) = self.failed() {
            return failed.leader.clone();
        }
        let raft = self.raft.as_ref()?;
        let leader = raft.leader()?;
        if leader == raft.server() && !self.is_established() {
            return None;
        }
        self.referral_to(raft.configuration().member(leader)?)
    }

    pub(crate) fn not_leader(&self) -> ClientResponse {
        let term = match (&self.raft, self.failed()) {
            (Some(raft), _) => raft.term(),
            (None, failed) => failed.map_or(Term::ZERO, |failed| failed.status.term),
        };
        ClientResponse::NotLeader { leader: self.leader_address(), term }
    }

    /// Like [`Node::not_leader`], but for the clients of a leader that is stepping down.
    ///
    /// During a leadership transfer, the response names the candidate that this server voted for. Otherwise,
    /// most clients would have to reconnect twice to find the new leader.
    pub(crate) fn referral_to_successor(&self) -> ClientResponse {
        if let Some(raft) =
            self.raft.as_ref().filter(|raft| raft.began_by_transfer() && raft.leader().is_none())
            && let Some(successor) =
                raft.hard_state().voted_for.and_then(|vote| raft.configuration().member(vote))
            // Don't refer clients back to this server. A leader that stepped down because it lost its quorum
            // is still in the term in which it voted for itself.
            && successor.id != raft.server()
        {
            return ClientResponse::NotLeader { leader: self.referral_to(successor), term: raft.term() };
        }
        self.not_leader()
    }
}

//! Joining a cluster that exists. The server sends join requests, and the leader adds it as a learner.
//!
//! When the learner has caught up, the leader promotes it. A server whose directory was wiped joins in the same way, under a new
//! id. The change that gives it the vote removes its old record.

use atomix_protocol::bootstrap::BootstrapMessage;
use atomix_protocol::change::{Change, ChangeRefused, NewMember};
use atomix_protocol::codec::{self, Frame};
use atomix_protocol::{Configuration, EntryKind, LinkId, LocalTime, Member, MemberKind, ServerId};

use crate::bootstrap::REPEAT;
use crate::engine::Engine;
use crate::links::Stage;
use crate::membership::Membership;
use crate::output::Notice;
use crate::storage::Recovered;

impl Engine {
    /// Returns whether this server was started to join a cluster.
    pub(crate) fn joins(&self) -> bool {
        !self.options.join.is_empty()
    }

    /// Returns the record that this server requests.
    pub(crate) fn join_request(&self) -> NewMember {
        NewMember {
            incarnation: self.identity.incarnation,
            peer_address: self.options.address.clone(),
            client_address: self.options.client_address.clone(),
            kind: self.options.kind,
            priority: self.options.priority,
        }
    }

    /// Connects to all members of the cluster that this server wants to join, since one of them leads.
    pub(crate) fn ask_members(&mut self, now: LocalTime, configuration: &Configuration) {
        let asked: Vec<_> = configuration.members.iter().map(|member| member.peer_address.clone()).collect();
        if self.joins() && asked != self.members.join_addresses {
            self.members.join_addresses = asked;
            self.update_targets(now);
        }
    }

    /// Returns whether the directory shows that this server never had the role that it was started to have. Then it was
    /// interrupted while joining, and goes on. If it once had the role, an operator has changed it since. If a snapshot or damage
    /// hides the earlier configurations, the server does not ask again.
    pub(crate) fn was_interrupted(&self, recovered: &Recovered) -> bool {
        let below = |configuration: &Configuration| {
            self.own_record(configuration).is_none_or(|record| self.wants_more_than(record.kind))
        };
        let forgotten = recovered.snapshot.as_ref().map(|(meta, _)| &meta.configuration);
        let entries = recovered.entries.iter().filter(|entry| entry.kind == EntryKind::Configuration);
        let mut logged = entries.filter_map(|entry| codec::from_bytes::<Configuration>(&entry.payload).ok());
        self.joins()
            && recovered.repair_until.is_none()
            && recovered.damage.is_empty()
            && forgotten.is_none_or(|configuration| self.own_record(configuration).is_none())
            && recovered.configuration.as_ref().is_some_and(below)
            && logged.all(|configuration| below(&configuration))
    }

    /// Continues an interrupted join after a restart. If the join was not interrupted, a server with a lower role reports that it
    /// does not ask.
    pub(crate) fn resume_joining(&mut self, now: LocalTime, interrupted: bool) {
        self.members.next_join = interrupted.then_some(now);
        if !interrupted && self.lacks_wanted_role() {
            self.notice(Notice::PromotionNotRequested);
        }
    }

    /// Ends the join requests once this server has the role that it wanted. From then on only an operator changes its role.
    pub(crate) fn end_joining(&mut self) {
        if !self.lacks_wanted_role() {
            self.members.next_join = None;
        }
    }

    /// Sends a join request again, until this member has had the role that it wants.
    pub(crate) fn repeat_join(&mut self, now: LocalTime) {
        if self.members.next_join.is_none_or(|at| at > now) {
            return;
        }
        self.members.next_join = None;
        if !self.lacks_wanted_role() {
            return;
        }
        self.members.next_join = Some(now + REPEAT);
        // An uncommitted configuration in the log may give this server the role, or an applied one may have given it before.
        let used = self.configuration().map(|configuration| configuration.index);
        if used != self.members.committed.as_ref().map(|committed| committed.index) {
            return;
        }
        let leader = self.raft.as_ref().and_then(atomix_raft::Raft::leader);
        let known = leader.and_then(|leader| self.peers.outgoing.get(&leader));
        let links: Vec<LinkId> = match known {
            Some(link) => vec![*link],
            // A reserve member does not know the leader.
            None => self.peers.outgoing.values().copied().collect(),
        };
        for link in links {
            self.send(link, &Frame::Bootstrap(BootstrapMessage::Join(self.join_request())));
        }
    }

    /// Returns whether this member was started to join, and has a lower role than it wants.
    pub(crate) fn lacks_wanted_role(&self) -> bool {
        let own = self.raft.as_ref().map(atomix_raft::Raft::server);
        let record = own.zip(self.members.committed.as_ref()).and_then(|(own, c)| c.member(own));
        let below = record.is_some_and(|record| self.wants_more_than(record.kind));
        below && self.joins() && matches!(self.membership, Membership::Member { .. })
    }

    fn wants_more_than(&self, kind: MemberKind) -> bool {
        use MemberKind::{Learner, Reserve, Voter};
        matches!((kind, self.options.kind), (Learner | Reserve, Voter) | (Reserve, Learner))
    }

    /// Handles a join request: from a server without a cluster, or from a member that wants a higher role or has moved. Only the
    /// leader acts on it. What the leader can't do yet is requested again.
    pub(crate) fn on_join(&mut self, now: LocalTime, id: LinkId, joining: &NewMember) {
        let (itself, server) = match self.links.link(id).map(|link| &link.stage) {
            Some(Stage::Forming(hello)) => (Some(hello.incarnation), None),
            Some(Stage::Peer(peer)) => match self.record(peer.server) {
                Some(record) => (Some(record.incarnation), Some(peer.server)),
                // This server's configuration may be too old to name the member, so the link stays.
                None => return,
            },
            _ => (None, None),
        };
        if itself != Some(joining.incarnation) {
            self.reject(now, id, "a join request for another data directory than the sender's".into());
            return;
        }
        // A long address could make the configuration too large for a frame. It does not appear in the notice either.
        if joining.address_too_long().is_some() {
            self.reject(now, id, "a join request with an address that is too long".into());
            return;
        }
        if !self.admits_joiner(now, id, server, joining)
            || server.is_some_and(|server| self.on_new_address(now, server, joining))
        {
            return;
        }
        // A removed server that does not know of its removal yet is not added again, since its directory has an id already.
        let removed = server.is_some_and(|id| self.configuration().is_none_or(|c| c.member(id).is_none()))
            || self.members.has_departed(joining.incarnation);
        if removed || !self.is_established() || self.unnoted_configuration().is_some() {
            return;
        }
        let Some(raft) = &mut self.raft else { return };
        let (own, configuration) = (raft.server(), raft.configuration());
        let reached = |server| self.peers.outgoing.contains_key(&server);
        let Some(change) = step_towards(configuration, joining, own, reached) else { return };
        let (promotes, replaces) = (!change.set_kind.is_empty(), !change.remove.is_empty());
        match raft.change(now, &change) {
            Ok(entry) => {
                self.stats.joins += u64::from(!promotes);
                self.stats.promotions += u64::from(promotes);
                self.stats.replacements += u64::from(replaces);
                self.notice(Notice::Joining { address: joining.peer_address.clone(), index: entry.index });
            }
            // These reasons pass, and the server sends its request again.
            Err(
                ChangeRefused::Pending(_)
                | ChangeRefused::NotCaughtUp { .. }
                | ChangeRefused::HandingOver
                | ChangeRefused::Busy
                | ChangeRefused::NotEstablished,
            ) => {}
            Err(refused) => {
                let detail = format!("{} can't join now: {refused}", joining.peer_address);
                self.notice(Notice::Refused { link: id, detail });
            }
        }
    }
}

/// Returns the next change towards a configuration in which the server has the role that it wants. `None` if no change is needed,
/// or possible.
fn step_towards(
    configuration: &Configuration,
    joining: &NewMember,
    own: ServerId,
    reached: impl Fn(ServerId) -> bool,
) -> Option<Change> {
    let namesakes = || {
        let same = |member: &&Member| {
            member.peer_address == joining.peer_address && member.incarnation != joining.incarnation
        };
        configuration.members.iter().filter(same)
    };
    if namesakes().any(|member| member.id == own) {
        return None;
    }
    let mut change = Change { expected: configuration.index, ..Change::default() };
    let Some(record) = configuration.member_by_incarnation(joining.incarnation) else {
        let kind =
            if joining.kind == MemberKind::Reserve { MemberKind::Reserve } else { MemberKind::Learner };
        change.add = vec![NewMember { kind, ..joining.clone() }];
        // A voter at the same address keeps its vote until the new server there has caught up.
        change.remove = namesakes()
            .filter(|member| matches!(member.kind, MemberKind::Learner | MemberKind::Reserve))
            .map(|member| member.id)
            .filter(|id| !reached(*id))
            .collect();
        return Some(change);
    };
    let kind = match (record.kind, joining.kind) {
        (MemberKind::Learner, MemberKind::Voter) => MemberKind::Voter,
        (MemberKind::Reserve, MemberKind::Voter | MemberKind::Learner) => MemberKind::Learner,
        _ => return None,
    };
    change.set_kind = vec![(record.id, kind)];
    if kind == MemberKind::Voter {
        // If the new server is reached at the address, the older one is no longer there.
        if !reached(record.id) {
            return None;
        }
        change.remove = namesakes().map(|member| member.id).collect();
    }
    Some(change)
}

#[cfg(test)]
mod tests {
    use atomix_protocol::{Address, Incarnation, Index};

    use super::*;
    use MemberKind::{Learner, Reserve, Voter};

    fn member(id: u64, at: u64, kind: MemberKind) -> Member {
        let address = Address::new(format!("server-{at}"));
        Member {
            id: ServerId(id),
            incarnation: Incarnation(id.into()),
            peer_address: address.clone(),
            client_address: address,
            kind,
            priority: 0,
        }
    }

    /// A directory that wants to be of this kind, at that address.
    fn joining(incarnation: u64, at: u64, kind: MemberKind) -> NewMember {
        let Member { peer_address, client_address, .. } = member(0, at, kind);
        let incarnation = Incarnation(incarnation.into());
        NewMember { incarnation, peer_address, client_address, kind, priority: 0 }
    }

    /// Server 1 leads three voters, each at the address of its number, and these. `reached` are those it has links to.
    #[track_caller]
    fn check(others: Vec<Member>, joining: NewMember, reached: &[u64], expected: &str) {
        let mut members: Vec<Member> = (1..=3).map(|id| member(id, id, Voter)).collect();
        members.extend(others);
        let configuration = Configuration { index: Index(9), members, ..Configuration::default() };
        let step = step_towards(&configuration, &joining, ServerId(1), |id| reached.contains(&id.0));
        let words = step.map(|change| {
            assert_eq!(change.expected, Index(9));
            let added = change.add.iter().map(|new| format!("+{:?}", new.kind));
            let set = change.set_kind.iter().map(|(id, kind)| format!("{id}={kind:?}"));
            let removed = change.remove.iter().map(|id| format!("-{id}"));
            added.chain(set).chain(removed).collect::<Vec<_>>().join(" ")
        });
        assert_eq!(words.unwrap_or_default(), expected);
    }

    #[test]
    fn each_join_request_leads_to_one_step_at_a_time() {
        // A server without a record.
        check(vec![], joining(9, 9, Voter), &[2, 3], "+Learner");
        check(vec![], joining(9, 9, Learner), &[2, 3], "+Learner");
        check(vec![], joining(9, 9, Reserve), &[2, 3], "+Reserve");
        // A wiped server at the address of a voter: that one keeps its vote for now.
        check(vec![], joining(9, 2, Voter), &[3], "+Learner");
        // Of a server that never voted nothing is lost; one that is reached is another.
        check(vec![member(4, 8, Learner)], joining(9, 8, Voter), &[2, 3], "+Learner -4");
        check(vec![member(4, 8, Reserve)], joining(9, 8, Reserve), &[2, 3], "+Reserve -4");
        check(vec![member(4, 8, Learner)], joining(9, 8, Voter), &[2, 3, 4], "+Learner");
        // A member with a lower role than it wants.
        check(vec![member(9, 9, Learner)], joining(9, 9, Voter), &[2, 3, 9], "9=Voter");
        check(vec![member(9, 9, Reserve)], joining(9, 9, Voter), &[2, 3, 9], "9=Learner");
        check(vec![member(9, 9, Reserve)], joining(9, 9, Learner), &[2, 3, 9], "9=Learner");
        check(vec![member(9, 2, Learner)], joining(9, 2, Voter), &[3, 9], "9=Voter -2");
        check(
            vec![member(8, 2, Learner), member(9, 2, Learner)],
            joining(9, 2, Voter),
            &[3, 9],
            "9=Voter -2 -8",
        );
        // The leader does not reach it at its address, so the older server keeps its record.
        check(vec![member(9, 2, Learner)], joining(9, 2, Voter), &[2, 3], "");
        // It has the role that it wants, or a higher one.
        check(vec![member(9, 9, Learner)], joining(9, 9, Learner), &[9], "");
        check(vec![member(9, 9, Learner)], joining(9, 9, Reserve), &[9], "");
        check(vec![member(9, 9, Voter)], joining(9, 9, Voter), &[9], "");
        // The leader itself has that address.
        check(vec![], joining(9, 1, Voter), &[2, 3], "");
        check(vec![member(9, 1, Learner)], joining(9, 1, Voter), &[2, 3, 9], "");
    }
}

//! Handles join requests.
//!
//! The leader adds a joining server as a learner or reserve member. If the server asked to be a voter, the
//! leader promotes it once it has caught up.
//!
//! A server whose data directory was wiped joins in the same way, under a new ID. The change that promotes it
//! to a voter also removes its old record.

use atomix_protocol::autopilot::Message;
use atomix_protocol::change::{Change, ChangeRefused, NewMember};
use atomix_protocol::{Address, Configuration, EntryId, LinkId, Member, MemberKind, ServerId, limits};

use super::presence::Presences;
use super::requests::Purpose;
use super::{Members, fitness, mixed_disks, moved};
use crate::admission::access;
use crate::autopilot;
use crate::node::Node;
use crate::node::lending::HasState;
use crate::node::links::LinkStage;
use crate::output::Notice;

impl Members {
    /// Handles a join request from a server without a cluster, or from a member that wants a promotion or has
    /// moved.
    ///
    /// Only the leader changes the configuration, but followers also act on a new address. A request that
    /// can't be granted yet is dropped, because the sender repeats it.
    pub(crate) fn on_join(&mut self, node: &mut Node, state: HasState, id: LinkId, mut joining: NewMember) {
        let has_seeds = node.links.link(id).is_some_and(|link| link.has_profile);
        if has_seeds && let Some(kind) = autopilot::role_of_newcomer(node, &self.presences) {
            joining.kind = kind;
        }
        let Some(change) = requested_change(node, state, &self.presences, id, &joining) else { return };
        let members = node.configuration().map_or(0, |configuration| configuration.members.len());
        let is_full = members + change.add.len() > limits::MEMBERS + change.remove.len();
        let avoids_persistent = node.links.link(id).is_some_and(|link| link.avoids_persistent);
        if avoids_persistent && !change.add.is_empty() && mixed_disks::is_all_persistent(node) {
            node.send_autopilot(id, Message::AllPersistent);
        } else if let Some(leader) = node.server().filter(|_| has_seeds && is_full) {
            node.roster.last_full_rejection = Some(node.now);
            node.send_autopilot(id, Message::ListIsFull(leader));
        } else if self.waiting_on(id) == 0 {
            self.request(node, change, Purpose::Join { link: id, address: joining.peer_address });
        }
    }
}

/// Validates a join request, and returns the membership change that this server can make for it now, if any.
fn requested_change(
    node: &mut Node,
    state: HasState,
    presences: &Presences,
    id: LinkId,
    joining: &NewMember,
) -> Option<Change> {
    let (itself, server) = match node.links.stage(id) {
        Some(LinkStage::Forming(hello)) => (Some(hello.incarnation), None),
        Some(LinkStage::Peer(peer)) => match node.record(peer.server) {
            Some(record) => (Some(record.incarnation), Some(peer.server)),
            // This server's configuration may be too old to include the member, so keep the connection open.
            None => return None,
        },
        _ => (None, None),
    };
    if itself != Some(joining.incarnation) {
        node.reject(id, "the join request is for a data directory other than the sender's".into());
        return None;
    }
    // A very long address could make the configuration too large for a frame. The rejection doesn't quote the
    // address, so that it stays out of the server's log too.
    if joining.address_too_long().is_some() {
        node.reject(id, "the address in the join request is too long".into());
        return None;
    }
    // A server that already has an ID passed the access check when it got that ID.
    if server.is_none() && !access::admits_joiner(node, id, joining) {
        return None;
    }
    if let Some(server) = server
        && moved::on_new_address(node, presences, id, server, joining)
    {
        // The member has moved. Don't change its role until the configuration records the new address.
        return None;
    }
    // A server that doesn't know about its removal yet may still ask to join. Don't add it back, because a
    // data directory gets only one ID (I3).
    let removed = server.is_some_and(|id| node.configuration().is_none_or(|c| c.member(id).is_none()))
        || node.roster.has_departed(joining.incarnation);
    if removed || !node.is_established() || node.unnoted_configuration().is_some() {
        return None;
    }
    if server.is_none() && !fitness::admits(node, state, id) {
        return None;
    }
    let raft = node.raft.as_ref()?;
    let own = raft.server();
    let configuration = raft.configuration();
    let reached = |server| node.peers.reaches(server);
    step_towards(configuration, joining, own, reached)
}

/// Updates the statistics and logs the outcome of a join request from the server at `address`.
pub(super) fn report(
    node: &mut Node,
    id: LinkId,
    address: Address,
    change: &Change,
    started: Result<EntryId, ChangeRefused>,
) {
    let promotes = !change.set_kind.is_empty();
    let replaces = !change.remove.is_empty();
    match started {
        Ok(entry) => {
            node.stats.joins += u64::from(!promotes);
            node.stats.promotions += u64::from(promotes);
            node.stats.replacements += u64::from(replaces);
            node.notice(Notice::Joining { address, index: entry.index });
        }
        // These conditions are temporary, and the server will repeat its request.
        Err(
            ChangeRefused::Pending(_)
            | ChangeRefused::NotCaughtUp { .. }
            | ChangeRefused::HandingOver
            | ChangeRefused::Busy
            | ChangeRefused::Changed(_)
            | ChangeRefused::NotLeader { .. }
            | ChangeRefused::NotEstablished,
        ) => {}
        Err(refused) => {
            let detail = format!("{address} can't join now: {refused}");
            node.notice(Notice::Refused { link: id, detail });
        }
    }
}

/// Returns the next membership change that is needed to give the joining server its requested role. Returns
/// `None` if no change is needed or possible.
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
    // The leader itself is running at that address, so the joining server can't be its replacement.
    if namesakes().any(|member| member.id == own) {
        return None;
    }
    let mut change = Change { expected: configuration.index, ..Change::default() };
    let Some(record) = configuration.member_by_incarnation(joining.incarnation) else {
        let kind =
            if joining.kind == MemberKind::Reserve { MemberKind::Reserve } else { MemberKind::Learner };
        change.add = vec![NewMember { kind, ..joining.clone() }];
        // Remove unreachable nonvoting members at the same address now. A voter at that address keeps its
        // vote until the new server has caught up.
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
        // Require a connection to the new server, which shows that the old one is no longer at the address.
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

    /// Server 1 leads three voters, each at the address of its number, and these. `reached` are those it has
    /// links to.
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

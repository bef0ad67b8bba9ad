//! Raising the levels of resource kinds. When the programs of all members have a higher level, the leader
//! logs it.
//!
//! Until a kind has a level, the leader refuses commands that would create such a resource.

use atomix_protocol::session::{RaiseLevel, SessionEntry};
use atomix_protocol::{LinkId, Member, MemberKind};
use atomix_raft::Refused;

use super::Leader;
use crate::node::Node;

impl Leader {
    /// Logs the levels that all members with a state have by now. Each leader compares them again in its own
    /// term.
    pub(super) fn raise_levels(&mut self, node: &mut Node) -> Result<(), Refused> {
        if self.duties.levels_compared == Some(node.levels.changes) {
            return Ok(());
        }
        let Some(raft) = &node.raft else { return Ok(()) };
        let term = self.term;
        let own = raft.server();
        let members = &raft.configuration().members;
        // A wiped server that came back has a new id, and its old record names the same address. The old
        // record's state is gone, so its level does not count. Any process can pretend to be the new server,
        // so that one must answer at the address, and the old one must not.
        let is_there = |member: &Member| node.peers.reaches(member.id);
        let is_replaced = |member: &&Member| {
            let address = &member.peer_address;
            !is_there(member)
                && members.iter().any(|m| m.id > member.id && m.peer_address == *address && is_there(m))
        };
        let is_gone = |member: &Member| !node.levels.others.contains_key(&member.id) && is_replaced(&member);
        // A link can stay open for a while after the process at its other end has died. A live process
        // answers a probe.
        let doubtful =
            members.iter().filter(is_replaced).filter_map(|member| node.levels.others.get(&member.id));
        let doubtful: Vec<LinkId> = doubtful.map(|(link, _)| *link).collect();
        let holds = |member: &&Member| member.kind != MemberKind::Reserve && !is_gone(member);
        let holders = || members.iter().filter(holds).map(|member| member.id);
        let mut raised: Vec<RaiseLevel> = node
            .levels
            .own
            .iter()
            .map(|(kind, level)| {
                let others = holders().filter(|id| *id != own);
                let level = node.levels.common(kind, *level, others);
                RaiseLevel { kind: kind.clone(), level, decided_in: term }
            })
            .filter(|raise| raise.level > node.table.levels().of(&raise.kind))
            .collect();
        // A new operation must find the revision of its release, also if this leader fails in between.
        raised.sort_by_key(|raise| !node.levels.is_revision(&raise.kind));
        for raise in raised {
            self.propose_in_term(node, &SessionEntry::RaiseLevel(raise))?;
        }
        self.duties.levels_compared = Some(node.levels.changes);
        for link in doubtful {
            node.challenge(link);
        }
        Ok(())
    }
}

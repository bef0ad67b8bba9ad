//! Levels of resource kinds: which operations the programs of all members know.
//!
//! Servers send each other the levels of their programs, first on each link between members. When all members have a higher
//! level, the leader logs it. Until a kind has a level, commands that would create such a resource are refused before the log.

use std::collections::BTreeMap;

use atomix_protocol::client::NotLogged;
use atomix_protocol::codec::Frame;
use atomix_protocol::envelope::Envelope;
use atomix_protocol::session::{RaiseLevel, SessionEntry};
use atomix_protocol::trace::AGREEMENT;
use atomix_protocol::{LinkId, LocalTime, Member, MemberKind, ServerId, limits};
use atomix_raft::Refused;
use atomix_session::{KindLevel, LEADERSHIPS};
use bytes::Bytes;

use crate::engine::Engine;

/// The levels of the members' programs.
#[derive(Debug, Default)]
pub(crate) struct Levels {
    /// Levels of this server's program, by kind. Empty if the state machine has no kinds, and so needs no levels.
    own: BTreeMap<String, u16>,
    /// Levels of the other servers, each with the link on which they came. A server that disconnects may come back with another program.
    others: BTreeMap<ServerId, (LinkId, BTreeMap<String, u16>)>,
}

impl Levels {
    pub(crate) fn new(kinds: Vec<KindLevel>, further: Vec<KindLevel>) -> Self {
        let all = kinds.into_iter().chain(further);
        let mut own: BTreeMap<_, _> = all.map(|KindLevel { kind, level }| (kind, level)).collect();
        if own.len() >= limits::KINDS {
            own.remove(AGREEMENT);
        }
        if (1..limits::KINDS).contains(&own.len()) {
            own.insert(LEADERSHIPS.into(), 1);
        }
        Levels { own, others: BTreeMap::new() }
    }

    /// Forgets the levels that came on a closed link.
    pub(crate) fn forget(&mut self, server: ServerId, link: LinkId) {
        if self.others.get(&server).is_some_and(|(from, _)| *from == link) {
            self.others.remove(&server);
        }
    }

    /// Returns whether a server has reported that it has a kind.
    pub(crate) fn knows(&self, server: ServerId, kind: &str) -> bool {
        self.others.get(&server).is_some_and(|(_, kinds)| kinds.contains_key(kind))
    }

    /// Returns whether a connected server lacks a kind that all had before. Such a server runs an earlier program again.
    pub(crate) fn is_missing(&self, kind: &str) -> bool {
        self.others.values().any(|(_, kinds)| !kinds.contains_key(kind))
    }

    /// Returns the level of a kind that all of these servers have. It is zero if one of them lacks the kind, or has not reported.
    fn common(&self, kind: &str, own: u16, servers: impl Iterator<Item = ServerId>) -> u16 {
        let of = |server| self.others.get(&server).and_then(|(_, kinds)| kinds.get(kind)).copied();
        servers.fold(own, |least, server| least.min(of(server).unwrap_or(0)))
    }
}

impl Engine {
    /// Sends the levels of this server's program, as the first frame on a link that it dialled.
    pub(crate) fn announce_kinds(&mut self, id: LinkId) {
        let kinds = self.levels.own.iter().map(|(kind, level)| (kind.clone(), *level)).collect();
        self.send(id, &Frame::Kinds(kinds));
    }

    /// Takes the levels of another server. It sends them once, so they are kept even if the configuration does not name it yet.
    /// Any process can pretend to be such a server, so their number is limited.
    pub(crate) fn on_kinds(&mut self, now: LocalTime, id: LinkId, from: ServerId, kinds: Vec<(String, u16)>) {
        let crowded = self.levels.others.len() >= limits::MEMBERS && self.record(from).is_none();
        let long =
            kinds.len() > limits::KINDS || kinds.iter().any(|(kind, _)| kind.len() > limits::PATH_BYTES);
        if crowded || long {
            self.reject(now, id, "too many levels of resource kinds, or too long names".into());
            return;
        }
        self.levels.others.insert(from, (id, kinds.into_iter().collect()));
        self.compare_levels_again();
    }

    /// Makes the leader compare the levels again, because a member or its program may have changed.
    pub(crate) fn compare_levels_again(&mut self) {
        if let Some(leader) = &mut self.leader {
            leader.levels_stale = true;
        }
    }

    /// Logs the levels that all members with a state have by now. Each leader compares them again in its own term.
    pub(crate) fn raise_levels(&mut self, now: LocalTime) -> Result<(), Refused> {
        let (Some(raft), Some(leader)) = (&self.raft, &self.leader) else { return Ok(()) };
        if !leader.levels_stale {
            return Ok(());
        }
        let (term, own) = (leader.term, raft.server());
        let members = &raft.configuration().members;
        // A wiped server that came back has a new id, and its old record names the same address. The old record's state is gone,
        // so its level does not count. Any process can pretend to be the new server, so that one must answer at the address, and
        // the old one must not.
        let is_there = |member: &Member| self.peers.outgoing.contains_key(&member.id);
        let is_replaced = |member: &&Member| {
            let address = &member.peer_address;
            !is_there(member)
                && members.iter().any(|m| m.id > member.id && m.peer_address == *address && is_there(m))
        };
        let is_gone = |member: &Member| !self.levels.others.contains_key(&member.id) && is_replaced(&member);
        // A link can stay open for a while after the process at its other end has died. A live process answers a probe.
        let doubtful =
            members.iter().filter(is_replaced).filter_map(|member| self.levels.others.get(&member.id));
        let doubtful: Vec<LinkId> = doubtful.map(|(link, _)| *link).collect();
        let holds = |member: &&Member| member.kind != MemberKind::Reserve && !is_gone(member);
        let holders = || members.iter().filter(holds).map(|member| member.id);
        let raised: Vec<RaiseLevel> = self
            .levels
            .own
            .iter()
            .map(|(kind, level)| {
                let others = holders().filter(|id| *id != own);
                let level = self.levels.common(kind, *level, others);
                RaiseLevel { kind: kind.clone(), level, decided_in: term }
            })
            .filter(|raise| raise.level > self.table.levels().of(&raise.kind))
            .collect();
        for raise in raised {
            self.propose_in_term(now, |_| SessionEntry::RaiseLevel(raise))?;
            self.stats.levels_raised += 1;
        }
        if let Some(leader) = &mut self.leader {
            leader.levels_stale = false;
        }
        doubtful.into_iter().for_each(|link| self.challenge(now, link));
        Ok(())
    }

    /// Returns why a command must not be logged, if it creates a resource of a kind without a level.
    pub(crate) fn lacks_level(&self, command: &Bytes) -> Option<NotLogged> {
        if self.levels.own.is_empty() {
            return None;
        }
        let Ok(Envelope::Open(open)) = Envelope::decode(command) else { return None };
        (self.table.levels().of(&open.kind) == 0).then_some(NotLogged::Level)
    }
}

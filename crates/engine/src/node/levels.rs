//! Levels of resource kinds: which operations the programs of the members know.
//!
//! Servers send each other the levels of their programs, first on each link between members.

use std::collections::BTreeMap;

use atomix_protocol::codec::Frame;
use atomix_protocol::digest::DIGESTS;
use atomix_protocol::expulsion::REVOCATIONS;
use atomix_protocol::oversize::OVERSIZE;
use atomix_protocol::{LinkId, ServerId, limits};
use atomix_session::{CLIENTS, EVENT_ROOM, KindLevel, LEADERSHIPS, TRANSACTIONS};

/// The levels of the members' programs.
#[derive(Debug, Default)]
pub(crate) struct Levels {
    /// Levels of this server's program, by kind. Empty if the state machine has no kinds, and so needs no
    /// levels.
    pub(crate) own: BTreeMap<String, u16>,
    /// Levels of the other servers, each with the link on which they came. A server that disconnects may come
    /// back with another program.
    pub(crate) others: BTreeMap<ServerId, (LinkId, BTreeMap<String, u16>)>,
    /// Number of times that a member, or its program, may have changed. A leader compares the levels again
    /// after each.
    pub(crate) changes: u64,
}

impl Levels {
    pub(crate) fn new(kinds: Vec<KindLevel>, further: Vec<KindLevel>) -> Self {
        let all = kinds.into_iter().chain(further);
        let mut own: BTreeMap<_, _> = all.map(|KindLevel { kind, level }| (kind, level)).collect();
        // Other servers refuse too many kinds, so pseudo kinds give way to those of the program.
        for optional in [TRANSACTIONS, CLIENTS, REVOCATIONS, EVENT_ROOM, OVERSIZE, DIGESTS] {
            if own.len() >= limits::KINDS {
                own.remove(optional);
            }
        }
        if (1..limits::KINDS).contains(&own.len()) {
            own.insert(LEADERSHIPS.into(), 1);
        }
        Levels { own, others: BTreeMap::new(), changes: 0 }
    }

    /// Returns the levels of this server's program, for the first frame on a link that it dialled.
    pub(crate) fn announcement(&self) -> Frame {
        Frame::Kinds(self.own.iter().map(|(kind, level)| (kind.clone(), *level)).collect())
    }

    /// Notes that a member, or its program, may have changed.
    pub(crate) fn changed(&mut self) {
        self.changes += 1;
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

    /// Returns whether a connected server lacks a kind that all had before. Such a server runs an earlier
    /// program again.
    pub(crate) fn is_missing(&self, kind: &str) -> bool {
        self.others.values().any(|(_, kinds)| !kinds.contains_key(kind))
    }

    /// Returns the level of a kind that all of these servers have. It is zero if one of them lacks the kind,
    /// or has not reported.
    pub(crate) fn common(&self, kind: &str, own: u16, servers: impl Iterator<Item = ServerId>) -> u16 {
        let of = |server| self.others.get(&server).and_then(|(_, kinds)| kinds.get(kind)).copied();
        servers.fold(own, |least, server| least.min(of(server).unwrap_or(0)))
    }
}

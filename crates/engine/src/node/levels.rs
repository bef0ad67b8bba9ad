//! Levels of resource kinds: which operations the programs of the members know.
//!
//! Servers send each other the levels of their programs, first on each link between members.

use std::collections::BTreeMap;

use atomix_protocol::codec::Frame;
use atomix_protocol::digest::DIGESTS;
use atomix_protocol::expulsion::REVOCATIONS;
use atomix_protocol::oversize::OVERSIZE;
use atomix_protocol::stop::revision_of;
use atomix_protocol::{LinkId, ServerId, limits};
use atomix_session::{CLIENTS, EVENT_ROOM, KindLevel, LEADERSHIPS, TRANSACTIONS};

/// Name under which a server announces 16 bits of the hash of its executable. It is never logged.
const PROGRAM: &str = "(program)";
/// Name under which a server announces that it has met another program since its start. It is never logged.
const UPGRADE: &str = "(upgrade)";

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
    /// The kinds of `own` that have a revision, each with the name of that level.
    revisions: Vec<(String, String)>,
    /// Whether a server with another program has connected since this one started.
    has_met_other_program: bool,
    /// Whether another server has reported the same of itself. The last server of an upgrade meets no other
    /// program.
    has_heard_of_upgrade: bool,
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
        let names = own.keys().map(|kind| (kind.clone(), revision_of(kind)));
        let revisions = names.filter(|(_, name)| own.contains_key(name)).collect();
        Levels { own, revisions, ..Levels::default() }
    }

    /// Returns the levels of this server's program, for the first frame on a link that it dialled.
    pub(crate) fn announcement(&self, program: u64) -> Frame {
        let mut levels = self.of_program(program);
        if self.has_met_other_program && levels.contains_key(PROGRAM) {
            levels.insert(UPGRADE.into(), 1);
        }
        Frame::Kinds(levels.into_iter().collect())
    }

    /// Returns what each server with this executable and these kinds announces.
    fn of_program(&self, program: u64) -> BTreeMap<String, u16> {
        let mut levels = self.own.clone();
        if !self.revisions.is_empty() && levels.len() + 2 <= limits::KINDS {
            levels.insert(PROGRAM.into(), program as u16);
        }
        levels
    }

    /// Takes the levels that another server has announced.
    pub(crate) fn hear(&mut self, from: ServerId, link: LinkId, levels: Vec<(String, u16)>, program: u64) {
        let mut levels: BTreeMap<_, _> = levels.into_iter().collect();
        self.has_heard_of_upgrade |= levels.remove(UPGRADE).is_some();
        self.has_met_other_program |= levels != self.of_program(program);
        self.others.insert(from, (link, levels));
        self.changed();
    }

    /// Returns whether servers have run different programs since this one started, or shortly before.
    pub(crate) fn knows_of_upgrade(&self) -> bool {
        self.has_met_other_program || self.has_heard_of_upgrade
    }

    /// Returns whether a level is the revision of one of this program's kinds.
    pub(crate) fn is_revision(&self, level: &str) -> bool {
        self.revisions.iter().any(|(_, name)| name == level)
    }

    /// Checks that this program has the revisions on which the cluster has agreed. Otherwise it would apply
    /// entries in the old way (M10).
    ///
    /// # Errors
    /// The cause and the remedy.
    pub(crate) fn check_revisions(&self, agreed: &atomix_session::Levels) -> Result<(), String> {
        for (kind, name) in &self.revisions {
            let used = agreed.of(name);
            let known = self.own.get(name).copied().unwrap_or(0);
            if used > known {
                return Err(format!(
                    "the cluster uses revision {used} of {kind}, but this binary has revision {known}; start \
                     this server with the later release"
                ));
            }
        }
        Ok(())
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

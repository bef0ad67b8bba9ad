//! Versions of the servers, with upgrades and downgrades, and checks of the operations on which the servers agree.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use atomix_collections::map::MapState;
use atomix_coordination::lock::LockState;
use atomix_protocol::session::{RaiseLevel, SessionEntry};
use atomix_protocol::{Configuration, Entry, Index, Member, MemberKind};
use atomix_raft::Raft;
use atomix_resource::{Registry, Resource};
use atomix_session::{LEADERSHIPS, StateMachine};

use super::checker::{Check, Checker, id_of};
use super::coverage::Mark;
use super::faults::{Class, Target};
use super::loss::Loss;
use super::membership::holds_log;
use super::model::session_entry;
use super::network::Node;
use super::program::Program;
use super::random::{Component, Random, mix};
use super::settings::Time;
use super::world::{Event, World};
use super::{Profile, said};

/// The kinds of resources of the first release.
pub(super) const KINDS: [&str; 2] = [MapState::KIND, LockState::KIND];
/// Probability that servers begin with an earlier version.
const EARLIER: f64 = 0.35;
/// Part of the error message of a server whose version lacks an operation.
const LACKS: &str = "this binary";

/// A version is the highest operation of each kind. Zero means that the version lacks the kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    pub(super) map: u16,
    pub(super) lock: u16,
}

impl Version {
    /// The version with all operations.
    pub(super) const NEWEST: Version = Version { map: u16::MAX, lock: u16::MAX };

    /// Draws an earlier version, which lacks some operations of maps or locks, or the whole kind of lock.
    pub(super) fn earlier(r: &mut Random) -> Version {
        let map = r.pick(&[u16::MAX, 35, 35, 34, 33, 9, 7]).unwrap_or(35);
        let lock = r.pick(&[u16::MAX, u16::MAX, u16::MAX, 3, 3, 2, 0]).unwrap_or(3);
        let version = Version { map, lock };
        if version == Version::NEWEST { Version { map: 35, lock } } else { version }
    }

    /// The highest operation of a kind. Only the newest version has the kinds that came after the first release.
    pub(super) fn level(self, kind: &str) -> u16 {
        match kind {
            MapState::KIND => self.map,
            LockState::KIND => self.lock,
            LEADERSHIPS => u16::MAX,
            _ if self == Version::NEWEST => u16::MAX,
            _ => 0,
        }
    }

    /// Creates the registry of this version, with the resource of a program.
    pub(super) fn registry(self, program: Option<&Program>) -> Registry {
        let all = atomix_coordination::register(atomix_collections::register(Registry::new()));
        let all = atomix_variables::register(atomix_messaging::register(all));
        let all = program.map_or(all.clone(), |program| (program.register)(all));
        let kinds = all.kinds().into_iter();
        kinds.fold(all, |registry, known| registry.as_of(&known.kind, self.level(&known.kind)))
    }
}

/// Versions at the beginning of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Beginning {
    pub(super) earlier: Version,
    /// Bit set of the servers with the earlier version.
    pub(super) servers: u64,
}

impl Beginning {
    pub(super) fn draw(seed: u64, profile: Profile) -> Beginning {
        let mut r = Random::stream(seed, Component::Version, 0);
        let some = r.chance(EARLIER) && profile == Profile::Full;
        let earlier = Version::earlier(&mut r);
        let which = if r.chance(0.5) { u64::from(u16::MAX) } else { r.below(1 << 16) };
        Beginning { earlier, servers: if some { which } else { 0 } }
    }

    /// The version with which a server begins.
    pub(super) fn of(&self, server: usize) -> Version {
        if self.servers >> server.min(63) & 1 == 1 { self.earlier } else { Version::NEWEST }
    }
}

/// Returns the raised level of an entry. It has no effect if it was decided in another term.
fn raise_in(entry: &Entry) -> Option<RaiseLevel> {
    let SessionEntry::RaiseLevel(raise) = session_entry(entry)? else { return None };
    (raise.decided_in == entry.id.term).then_some(raise)
}

impl Checker {
    /// A server runs with this version.
    pub(super) fn runs(&mut self, server: usize, version: Version) {
        self.binaries.extend(self.directory_of(server).map(|directory| (directory, version)));
    }

    /// Before a level is raised, each member with data must have reported these operations. An emptied directory
    /// does not count.
    pub(super) fn check_raise(&self, entry: &Entry) -> Check {
        let Some(raise) = raise_in(entry) else { return Ok(()) };
        let Some(configuration) = self.membership.at(entry.id.index) else { return Ok(()) };
        for member in configuration.members.iter().filter(|member| member.kind != MemberKind::Reserve) {
            let directory = self.membership.directory(member.incarnation);
            let versions = self.binaries.iter().filter(|(at, _)| Some(*at) == directory);
            let known = versions.map(|(_, version)| version.level(&raise.kind)).max().unwrap_or(0);
            let is_wiped = self.membership.wiped.contains(&member.incarnation);
            check!("M3", is_wiped || known >= raise.level, "commits {raise:?}, which {member:?} never had")?;
        }
        Ok(())
    }
}

/// Runs code of a server. An earlier version may panic because it lacks an operation.
pub(super) fn attempt<T>(version: Version, act: impl FnOnce() -> T) -> Result<T, Box<dyn Any + Send>> {
    if version == Version::NEWEST { Ok(act()) } else { catch_unwind(AssertUnwindSafe(act)) }
}

impl World {
    /// Restarts a server with another version.
    pub(super) fn replace_binary(
        &mut self,
        class: Class,
        victim: Target,
        version: Version,
        down: Time,
        random: &mut Random,
    ) {
        let first = self.victim(victim);
        let count = self.servers.len();
        // An upgrade selects the next server that does not have the version.
        let tried = if class == Class::U1 { count } else { 1 };
        let differs = |at: &Node| self.servers[*at].process.is_some() && self.servers[*at].version != version;
        let Some(server) = (first..first + tried).map(|node| node % count).find(differs) else { return };
        self.coverage.fault(class);
        self.servers[server].version = version;
        self.crash(server, Loss::Process, false, random);
        self.after(down, Event::Boot(server));
    }

    /// Upgrades all servers to the newest version.
    pub(super) fn upgrade_all(&mut self) {
        for server in 0..self.servers.len() {
            if self.servers[server].version != Version::NEWEST {
                self.servers[server].version = Version::NEWEST;
                let mut random = Random::stream(self.seed, Component::Version, server as u64 + 1);
                self.crash(server, Loss::Process, false, &mut random);
            }
        }
    }

    /// A server of an earlier version has panicked. That is only allowed if it lacks an operation.
    pub(super) fn panicked(&mut self, server: Node, panic: Box<dyn Any + Send>) -> Check {
        self.unreadable(server, "assert", said(panic.as_ref()))
    }

    /// A server can't read a state. That is only allowed if it lacks an operation. Then the server stops before its
    /// state differs from the others, and is upgraded later.
    pub(super) fn unreadable(&mut self, server: Node, name: &'static str, detail: String) -> Check {
        check!(name, detail.contains(LACKS) && self.is_outrun(server), "{detail}")?;
        self.trace.change(self.now, || format!("server {} stops for its version: {detail}", id_of(server)));
        self.coverage.mark(Mark::LevelStopped, 1);
        let at = &mut self.servers[server];
        at.version = Version::NEWEST;
        let n = mix(u64::from(at.epoch), server as u64 + 1);
        let mut random = Random::stream(self.seed, Component::Version, n);
        self.crash(server, Loss::Process, false, &mut random);
        let down = random.scale(self.settings.longest_election() / 4, 4 * self.settings.longest_election());
        self.after(down, Event::Boot(server));
        Ok(())
    }

    /// Whether the log allows operations that a server's version lacks.
    fn is_outrun(&self, server: Node) -> bool {
        let at = &self.servers[server];
        let (through, known) =
            (at.raft().map_or(Index::ZERO, Raft::commit_index), self.checker.ledger.last());
        let news = (known.0 + 1..=through.0).filter_map(|index| self.checker.logged(server, Index(index)));
        let raises: Vec<RaiseLevel> = news.filter_map(raise_in).collect();
        let more = |raise: &RaiseLevel| raise.level > at.version.level(&raise.kind);
        let mut levels = self.model.reference.table.levels().iter();
        levels.any(|(kind, level)| level > at.version.level(kind)) || raises.iter().any(more)
    }

    /// Whether running servers have different versions.
    pub(super) fn is_mixed(&self) -> bool {
        let mut running = self.servers.iter().filter(|server| server.process.is_some());
        let Some(first) = running.next() else { return false };
        running.any(|server| server.version != first.version)
    }

    /// Finally, servers agree on all operations, if all members can report theirs.
    pub(super) fn expect_levels(&mut self) -> Check {
        let Some(Configuration { members, .. }) = self.checker.membership.latest() else { return Ok(()) };
        let replaced =
            |old: &Member| members.iter().any(|new| new.id > old.id && new.peer_address == old.peer_address);
        let is_silent = |member| holds_log(member) && !self.is_whole(member) && !replaced(member);
        if self.profile == Profile::Core || members.iter().any(is_silent) {
            return Ok(());
        }
        let newest = Version::NEWEST.registry(None).kinds();
        self.expect_none("L2", self.progress_deadline(), "a level of all servers is not committed", |world| {
            newest.iter().find(|known| world.model.reference.table.levels().of(&known.kind) != known.level)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_version_lacks_something() {
        let newest = Version::NEWEST.registry(None).kinds();
        for seed in 0..50 {
            let kinds = Version::earlier(&mut Random::of(seed)).registry(None).kinds();
            assert!(kinds.iter().all(|kind| newest.iter().any(|new| kind.level <= new.level)));
            assert_ne!(kinds, newest);
        }
    }
}

//! Simulates older versions of the server by limiting which resource types and operations it supports.

use atomix_collections::legacy::map::MapState;
use atomix_collections::queue::Queue;
use atomix_coordination::legacy::lock::LockState;
use atomix_resource::{Registry, Resource};
use atomix_session::{LEADERSHIPS, StateMachine};
use serde::{Deserialize, Serialize};

use crate::sim::run::profile::Profile;
use crate::sim::run::random::{Component, Random};

/// The highest operation of queues before they had those of task queues.
const PLAIN_QUEUES: u16 = 17;
/// Probability that servers begin with an earlier version.
const EARLIER: f64 = 0.35;

/// A version is the highest operation of each kind. Zero means that the version lacks the kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) map: u16,
    pub(crate) lock: u16,
}

impl Version {
    /// The version with all operations.
    pub(crate) const NEWEST: Version = Version { map: u16::MAX, lock: u16::MAX };

    /// Draws an earlier version, which lacks some operations of maps or locks, or the whole kind of lock.
    pub(crate) fn earlier(r: &mut Random) -> Version {
        let map = r.pick(&[u16::MAX, 35, 35, 34, 33, 9, 7]).unwrap_or(35);
        let lock = r.pick(&[u16::MAX, u16::MAX, u16::MAX, 3, 3, 2, 0]).unwrap_or(3);
        let version = Version { map, lock };
        if version == Version::NEWEST { Version { map: 35, lock } } else { version }
    }

    /// The highest operation of a kind. Only the newest version has the kinds that came after the first
    /// release, except that the later ones of the others have plain queues.
    pub(crate) fn level(self, kind: &str) -> u16 {
        match kind {
            MapState::KIND => self.map,
            LockState::KIND => self.lock,
            LEADERSHIPS => u16::MAX,
            _ if self == Version::NEWEST => u16::MAX,
            Queue::KIND if self.map >= 35 => PLAIN_QUEUES,
            _ => 0,
        }
    }

    /// Creates the registry of this version, with the resource of a program.
    pub(crate) fn registry(self, register: Option<fn(Registry) -> Registry>) -> Registry {
        let all = atomix_coordination::register(atomix_collections::register(Registry::new()));
        let all = atomix_variables::register(atomix_messaging::register(all));
        let all = register.map_or(all.clone(), |register| register(all));
        let kinds = all.kinds().into_iter().chain(all.further_levels());
        kinds.fold(all, |registry, known| registry.as_of(&known.kind, self.level(&known.kind)))
    }
}

/// Versions at the beginning of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InitialVersions {
    pub(crate) earlier: Version,
    /// Bit set of the servers with the earlier version.
    pub(crate) servers: u64,
}

impl InitialVersions {
    pub(crate) fn draw(seed: u64, profile: Profile) -> InitialVersions {
        let mut r = Random::stream(seed, Component::Version, 0);
        let some = r.chance(EARLIER) && profile == Profile::Full;
        let earlier = Version::earlier(&mut r);
        let which = if r.chance(0.5) { u64::from(u16::MAX) } else { r.below(1 << 16) };
        InitialVersions { earlier, servers: if some { which } else { 0 } }
    }

    /// The version with which a server begins.
    pub(crate) fn of(&self, server: usize) -> Version {
        if self.servers >> server.min(63) & 1 == 1 { self.earlier } else { Version::NEWEST }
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

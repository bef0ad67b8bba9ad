//! Registers the collections with a server.

use atomix_resource::Registry;

use crate::legacy::map::MapState;
use crate::map::table::{MultiMaps, Sets, Table};
use crate::queue::Queue;

/// Adds the resource types for maps, sets, multimaps and queues to `registry`, so that a server can host
/// them.
///
/// ```
/// use atomix_resource::{Registry, StateMachine};
///
/// let registry = atomix_collections::register(Registry::new());
/// assert_eq!(registry.kinds()[0].kind, "map");
/// ```
#[must_use]
pub fn register(registry: Registry) -> Registry {
    let registry = registry.with::<MapState>().with::<Table>();
    registry.with::<Table<Sets>>().with::<Table<MultiMaps>>().with::<Queue>()
}

/// Returns a loop-back that audits each kind of this crate.
#[cfg(test)]
pub(crate) fn loopback() -> atomix_testkit::loopback::Loopback {
    atomix_testkit::loopback::Loopback::new(register(Registry::new()))
        .audit::<MapState>()
        .audit::<Table>()
        .audit::<Table<Sets>>()
        .audit::<Table<MultiMaps>>()
        .audit::<Queue>()
}

/// As [`loopback`], for a test with thousands of commands. The audits would take most of its time, so it has
/// them only at the full size of the tests.
#[cfg(test)]
pub(crate) fn bulk_loopback() -> atomix_testkit::loopback::Loopback {
    test_sizes::pick(atomix_testkit::loopback::Loopback::new(register(Registry::new())), loopback())
}

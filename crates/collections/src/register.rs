//! Registers the collections with a server.

use atomix_resource::Registry;

use crate::legacy::map::MapState;
use crate::map::table::{MultiMaps, Sets, Table};
#[cfg(feature = "queues")]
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
    let registry = registry.with::<Table<Sets>>().with::<Table<MultiMaps>>();
    #[cfg(feature = "queues")]
    let registry = registry.with::<Queue>();
    registry
}

/// Returns an in-process test cluster that checks whether each resource type in this crate is restored
/// correctly from snapshots.
#[cfg(test)]
pub(crate) fn loopback() -> atomix_testkit::loopback::Loopback {
    atomix_testkit::loopback::Loopback::new(register(Registry::new()))
        .audit::<MapState>()
        .audit::<Table>()
        .audit::<Table<Sets>>()
        .audit::<Table<MultiMaps>>()
        .audit::<Queue>()
}

/// Like [`loopback`], but for tests that run thousands of commands. The audits would dominate the run time,
/// so they are enabled only when the tests run at full size.
#[cfg(test)]
pub(crate) fn bulk_loopback() -> atomix_testkit::loopback::Loopback {
    test_sizes::pick(atomix_testkit::loopback::Loopback::new(register(Registry::new())), loopback())
}

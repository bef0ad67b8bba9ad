//! Registers this crate's resource types.

use atomix_resource::Registry;

use crate::bus::Bus;
use crate::journal::Journal;
use crate::topic::Topic;

/// Adds the resource types for topics, journals and message buses to `registry`, so that a server can host them.
///
/// ```
/// use atomix_resource::{Registry, StateMachine};
///
/// let registry = atomix_messaging::register(Registry::new());
/// assert_eq!(registry.kinds().len(), 3);
/// ```
#[must_use]
pub fn register(registry: Registry) -> Registry {
    registry.with::<Topic>().with::<Bus>().with::<Journal>()
}

/// Returns an in-process test cluster that checks whether each resource type in this crate is restored
/// correctly from snapshots.
#[cfg(test)]
pub(crate) fn loopback() -> atomix_testkit::loopback::Loopback {
    atomix_testkit::loopback::Loopback::new(register(Registry::new()))
        .audit::<Topic>()
        .audit::<Bus>()
        .audit::<Journal>()
}

/// Like [`loopback`], but for tests with thousands of commands. Audits would take most of such a test's time,
/// so they are enabled only when the tests run at full size.
#[cfg(test)]
pub(crate) fn bulk_loopback() -> atomix_testkit::loopback::Loopback {
    test_sizes::pick(atomix_testkit::loopback::Loopback::new(register(Registry::new())), loopback())
}

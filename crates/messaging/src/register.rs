//! Registration of this crate's resources.

use atomix_resource::Registry;

use crate::bus::Bus;
use crate::topic::Topic;

/// Adds the resource types for topics and message buses to `registry`, so that a server can host them.
///
/// ```
/// use atomix_resource::{Registry, StateMachine};
///
/// let registry = atomix_messaging::register(Registry::new());
/// assert_eq!(registry.kinds().len(), 2);
/// ```
#[must_use]
pub fn register(registry: Registry) -> Registry {
    registry.with::<Topic>().with::<Bus>()
}

/// Returns a loop-back that audits each kind of this crate.
#[cfg(test)]
pub(crate) fn loopback() -> atomix_testkit::loopback::Loopback {
    atomix_testkit::loopback::Loopback::new(register(Registry::new())).audit::<Topic>().audit::<Bus>()
}

/// As [`loopback`], for a test with thousands of commands. The audits would take most of its time, so it has
/// them only at the full size of the tests.
#[cfg(test)]
pub(crate) fn bulk_loopback() -> atomix_testkit::loopback::Loopback {
    test_sizes::pick(atomix_testkit::loopback::Loopback::new(register(Registry::new())), loopback())
}

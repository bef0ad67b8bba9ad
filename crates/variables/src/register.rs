//! Registers this crate's resource types.

use atomix_resource::Registry;

use crate::ids::Ids;
use crate::long::Long;
use crate::value::Value;

/// Adds the resource types for values, counters and ID generators to `registry`, so that a server can host
/// them.
///
/// ```
/// use atomix_resource::{Registry, StateMachine};
///
/// let registry = atomix_variables::register(Registry::new());
/// assert_eq!(registry.kinds().len(), 3);
/// ```
#[must_use]
pub fn register(registry: Registry) -> Registry {
    registry.with::<Value>().with::<Long>().with::<Ids>()
}

/// Returns an in-process test cluster that checks whether each resource type in this crate is restored
/// correctly from snapshots.
#[cfg(test)]
pub(crate) fn loopback() -> atomix_testkit::loopback::Loopback {
    atomix_testkit::loopback::Loopback::new(register(Registry::new()))
        .audit::<Value>()
        .audit::<Long>()
        .audit::<Ids>()
}

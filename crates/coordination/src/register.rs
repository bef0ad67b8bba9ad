//! Registration of this crate's resources.

use atomix_resource::Registry;

use crate::barrier::Barrier;
use crate::election::Election;
use crate::group::Group;
use crate::latch::Latch;
use crate::legacy::lock::LockState;
use crate::lock::Lock;
use crate::semaphore::Semaphore;
use crate::shards::Shards;

/// Adds this crate's resource types to `registry`, so that a server can host them.
///
/// ```
/// use atomix_resource::{Registry, StateMachine};
///
/// let registry = atomix_coordination::register(Registry::new());
/// assert_eq!(registry.kinds()[0].kind, "lock");
/// ```
#[must_use]
pub fn register(registry: Registry) -> Registry {
    let registry = registry.with::<LockState>().with::<Lock>().with::<Election>();
    registry.with::<Semaphore>().with::<Barrier>().with::<Latch>().with::<Group>().with::<Shards>()
}

/// Returns a loop-back that audits each kind of this crate.
#[cfg(test)]
pub(crate) fn loopback() -> atomix_testkit::loopback::Loopback {
    atomix_testkit::loopback::Loopback::new(register(Registry::new()))
        .audit::<LockState>()
        .audit::<Lock>()
        .audit::<Election>()
        .audit::<Semaphore>()
        .audit::<Barrier>()
        .audit::<Latch>()
        .audit::<Group>()
        .audit::<Shards>()
}

/// As [`loopback`], for a test with thousands of commands. The audits would take most of its time, so it has
/// them only at the full size of the tests.
#[cfg(test)]
pub(crate) fn bulk_loopback() -> atomix_testkit::loopback::Loopback {
    test_sizes::pick(atomix_testkit::loopback::Loopback::new(register(Registry::new())), loopback())
}

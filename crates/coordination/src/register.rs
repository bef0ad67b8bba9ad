//! Registration of this crate's resources.

use atomix_resource::Registry;

use crate::barrier::Barrier;
use crate::election::Election;
use crate::group::Group;
use crate::latch::Latch;
use crate::legacy::lock::LockState;
use crate::lock::Lock;
use crate::rate_limiter::RateLimiter;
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
    let registry = registry.with::<LockState>().with::<Lock>().with::<Election>().with::<RateLimiter>();
    registry.with::<Semaphore>().with::<Barrier>().with::<Latch>().with::<Group>().with::<Shards>()
}

/// Returns a loopback with auditing enabled for every resource type in this crate.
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
        .audit::<RateLimiter>()
}

/// Returns a loopback for tests that run thousands of commands. Auditing would take up most of their time, so
/// it is enabled only when the tests run at full size.
#[cfg(test)]
pub(crate) fn bulk_loopback() -> atomix_testkit::loopback::Loopback {
    test_sizes::pick(atomix_testkit::loopback::Loopback::new(register(Registry::new())), loopback())
}

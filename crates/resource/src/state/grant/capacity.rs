//! Capacities, which decide what a lock-like resource can grant at the same time.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Decides which requests a resource can grant at the same time, and tracks how much is still free.
///
/// For example, [`Exclusive`] allows one holder at a time, and [`Permits`] shares a number of permits among
/// several holders.
// Implements L6 of protocol/locks.md.
pub trait Capacity: Clone + Serialize + DeserializeOwned {
    /// What a request asks for, such as a number of permits.
    type Wants: Clone + Serialize + DeserializeOwned;

    /// Whether a granted request holds on to its capacity until it is released.
    ///
    /// Set this to `false` if a request is finished as soon as it is granted, as when a client passes a
    /// barrier.
    const IS_HELD: bool = true;

    /// Returns whether a request could ever be granted, even if it would have to wait. The default
    /// implementation always returns `true`.
    fn can_hold(&self, wants: &Self::Wants) -> bool {
        let _ = wants;
        true
    }

    /// Takes the capacity that a request asks for, if it is currently free. Returns whether the capacity was
    /// taken.
    fn take(&mut self, wants: &Self::Wants) -> bool;

    /// Frees the capacity that a granted request was holding.
    fn give_back(&mut self, wants: &Self::Wants);
}

/// A [`Capacity`] that allows one holder at a time, like a lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exclusive {
    taken: bool,
}

impl Capacity for Exclusive {
    type Wants = ();

    fn take(&mut self, (): &()) -> bool {
        !std::mem::replace(&mut self.taken, true)
    }

    fn give_back(&mut self, (): &()) {
        self.taken = false;
    }
}

/// A [`Capacity`] with a fixed number of permits, like a semaphore. Each request asks for some of the
/// permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permits {
    total: u32,
    free: u32,
}

impl Permits {
    /// Creates a capacity of `total` permits, all of which are free.
    #[must_use]
    pub fn new(total: u32) -> Self {
        Permits { total, free: total }
    }

    /// Returns the total number of permits, whether they are free or held.
    #[must_use]
    pub fn total(&self) -> u32 {
        self.total
    }

    /// Returns the number of free permits.
    #[must_use]
    pub fn free(&self) -> u32 {
        self.free
    }
}

impl Capacity for Permits {
    type Wants = u32;

    fn can_hold(&self, wants: &u32) -> bool {
        *wants <= self.total
    }

    fn take(&mut self, wants: &u32) -> bool {
        let left = self.free.checked_sub(*wants);
        self.free = left.unwrap_or(self.free);
        left.is_some()
    }

    fn give_back(&mut self, wants: &u32) {
        self.free += wants;
    }
}

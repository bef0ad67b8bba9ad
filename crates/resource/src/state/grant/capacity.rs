//! What can be granted at the same time.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// What can be granted at the same time.
// Implements L6 of protocol.md.
pub trait Capacity: Clone + Serialize + DeserializeOwned {
    /// What a request wants.
    type Wants: Clone + Serialize + DeserializeOwned;

    /// Whether a grant counts until it is given back. Otherwise it is over immediately, like the passage of a
    /// barrier.
    const IS_HELD: bool = true;

    /// Whether what a request wants can ever be free.
    fn can_hold(&self, wants: &Self::Wants) -> bool {
        let _ = wants;
        true
    }

    /// Takes what a request wants, if it is free now.
    fn take(&mut self, wants: &Self::Wants) -> bool;

    /// Takes back what a grant had.
    fn give_back(&mut self, wants: &Self::Wants);
}

/// Capacity for one grant at a time.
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

/// A number of permits. Each request wants some of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permits {
    total: u32,
    free: u32,
}

impl Permits {
    /// Creates `total` permits, which are all free.
    #[must_use]
    pub fn new(total: u32) -> Self {
        Permits { total, free: total }
    }

    /// Returns the number of all permits.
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

//! Versions of writes, for compare-and-set.

use std::fmt;

use atomix_protocol::Index;
use serde::{Deserialize, Serialize};

/// Identifies a write by its index in the log. Of two versions, the greater one is later, even across keys
/// and resources.
///
/// Versions can be stored and passed on, because they are serde types. They stay valid as long as the cluster
/// exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version(Index);

impl Version {
    /// Returns the index in the log.
    #[must_use]
    pub fn index(self) -> Index {
        self.0
    }
}

impl From<Index> for Version {
    fn from(index: Index) -> Self {
        Version(index)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// A value and its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Versioned<V> {
    /// The value.
    pub value: V,
    /// Version of the write that set the value.
    pub version: Version,
}

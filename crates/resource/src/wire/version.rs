//! The versions of entries and values, which are used for compare-and-swap.

use std::fmt;
use std::str::FromStr;

use atomix_protocol::{Index, ParseError};
use serde::{Deserialize, Serialize};

/// The version of an entry or value, which is the entry number of the write that set it.
///
/// A greater version always belongs to a newer write, even if you compare versions of different keys or
/// resources.
///
/// You can serialize a version with serde to store it or send it to another process. It remains valid for as
/// long as the cluster exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version(Index);

impl Version {
    /// Returns the entry number of the write that this version identifies.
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

impl FromStr for Version {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let number = text.parse().map_err(|error| ParseError::new(text, "version", error))?;
        Ok(Version(Index(number)))
    }
}

/// A value together with its [`Version`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Versioned<V> {
    /// The stored value.
    pub value: V,
    /// The version of the write that set the value.
    pub version: Version,
}

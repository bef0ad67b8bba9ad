//! The two profiles, which select whether a run simulates complete servers and clients or only Raft.

use serde::{Deserialize, Serialize};

/// Profiles in which a class of faults or a situation can occur.
pub(crate) const BOTH: &[Profile] = &[Profile::Full, Profile::Core];
pub(crate) const FULL: &[Profile] = &[Profile::Full];
pub(crate) const CORE: &[Profile] = &[Profile::Core];

/// Selects which parts of Atomix a run simulates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Profile {
    /// Simulates complete servers and clients.
    Full,
    /// Simulates only Raft and the real log, without sessions.
    Core,
}

impl Profile {
    /// Returns the profile's name as it is written on the command line.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Profile::Full => "full",
            Profile::Core => "core",
        }
    }
}

//! The two kinds of simulated clusters.

/// What is simulated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// Whole servers and clients.
    Full,
    /// Raft state machines with the real log, without sessions.
    Core,
}

impl Profile {
    /// Name on the command line.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Profile::Full => "full",
            Profile::Core => "core",
        }
    }
}

//! The roles of a server, and how it changes from one to another (§3.3, §3.4, §9.6).
//!
//! ```text
//!             no leader heard          quorum would vote           quorum voted
//! Follower ───────────────► PreCandidate ───────────► Candidate ───────────► Leader
//!    ▲   TimeoutNow: ────────────────────────────────────▲                     │
//!    └──────── a leader of the term is heard, or a later term, or no quorum answers ──┘
//! ```

/// A server's Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks the other voters whether it could win an election (§9.6).
    PreCandidate,
    /// Has started an election, and requests votes from the other voters.
    Candidate,
    /// Leads the cluster.
    Leader,
}

impl Role {
    /// Returns the role's name as it appears in status output and logs.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Role::Follower => "follower",
            Role::PreCandidate => "pre-candidate",
            Role::Candidate => "candidate",
            // Other versions match on this text, so never reword it.
            Role::Leader => "leader",
        }
    }
}

//! The causes of elections, and the frame in which a leader tells the other members why it is stepping down.

use crate::ids::Term;

/// The reason why a new term started. The numeric values are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ElectionCause {
    /// The cause is unknown, for example because it was added in a newer version.
    Other = 0,
    /// The leader transferred leadership without any failure: at an operator's request, to shut down, or to a
    /// voter with a higher priority.
    Planned = 1,
    /// The leader stopped, or its messages did not arrive in time.
    LeaderSilent = 2,
    /// The leader stepped down because a quorum didn't respond.
    QuorumLost = 3,
    /// The leader's disk was slow or hung, or a slow disk delayed the previous election.
    SlowDisk = 4,
    /// The leader's disk was full.
    FullDisk = 5,
    /// The leader's disk failed.
    FailedDisk = 6,
    /// The previous election had no winner.
    NoWinner = 7,
    /// A call into a resource's code hung on the leader.
    HungResource = 8,
}

impl ElectionCause {
    /// The causes that indicate a failure, each with the name that it has in metrics.
    pub const FAULTS: &[(ElectionCause, &str)] = &[
        (ElectionCause::LeaderSilent, "leader_silent"),
        (ElectionCause::QuorumLost, "quorum_lost"),
        (ElectionCause::SlowDisk, "slow_disk"),
        (ElectionCause::FullDisk, "full_disk"),
        (ElectionCause::FailedDisk, "failed_disk"),
        (ElectionCause::NoWinner, "no_winner"),
        (ElectionCause::HungResource, "hung_resource"),
    ];

    pub(crate) fn from_number(number: u8) -> Self {
        let mut known = Self::FAULTS.iter().map(|(cause, _)| *cause).chain([ElectionCause::Planned]);
        known.find(|cause| *cause as u8 == number).unwrap_or(ElectionCause::Other)
    }
}

/// A leader's announcement that it is transferring leadership or stepping down.
///
/// Members only use the cause for their metrics, and no decision depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Resignation {
    /// The term in which the sender is the leader.
    pub term: Term,
    /// The reason why the sender is giving up leadership.
    pub cause: ElectionCause,
}

impl Resignation {
    /// Creates the announcement for the leader of `term`.
    #[must_use]
    pub const fn new(term: Term, cause: ElectionCause) -> Self {
        Resignation { term, cause }
    }
}

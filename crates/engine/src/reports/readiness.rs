//! Readiness checks that determine whether this member has caught up with the leader and, if it joined to
//! become a voter, whether it has been promoted.
//!
//! A follower in a busy cluster is always a few entries behind, so lag is measured in time: how long the
//! follower takes to reach a commit index that the leader announced. Catching up and falling behind have
//! different thresholds, so that the result doesn't flap.

use core::time::Duration;

use atomix_protocol::status::Status;
use atomix_protocol::{Index, LocalTime, Member, MemberKind};
use atomix_raft::Raft;

use crate::node::Node;
use crate::node::membership::Membership;

/// A follower is considered caught up if it reaches the commit index that the leader announced within this
/// time.
const CLOSE: Duration = Duration::from_secs(1);
/// A follower is considered behind if it takes longer than this to reach the commit index that the leader
/// announced.
const FAR: Duration = Duration::from_secs(3);

/// Tracks whether this member is keeping up with the leader.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    pub(crate) is_caught_up: bool,
    /// The commit index that this member is trying to reach, and when it was chosen as the goal.
    goal: Option<(Index, LocalTime)>,
}

/// A follower's progress relative to the leader's commit index.
#[derive(Clone, Copy)]
struct LogPosition {
    /// The last index that the follower has both applied and stored durably.
    own: Index,
    leaders_commit: Index,
    /// Whether the follower has applied an entry from the leader's term. Until then, the leader's commit
    /// index may be far too low.
    is_in_term: bool,
}

impl Lag {
    /// Updates the lag from Raft's current state.
    pub(crate) fn observe(&mut self, now: LocalTime, raft: Option<&Raft>) {
        if raft.is_some_and(Raft::is_established) {
            *self = Lag { is_caught_up: true, goal: None };
            return;
        }
        match raft.and_then(position) {
            Some(position) => self.follow(now, position),
            None => *self = Lag::default(),
        }
    }

    fn follow(&mut self, now: LocalTime, position: LogPosition) {
        // Keep the same goal until it is reached, however far the leader advances in the meantime.
        let (goal, since) = self.goal.unwrap_or((position.leaders_commit, now));
        let lag = now.since(since);
        if lag > FAR {
            self.is_caught_up = false;
        }
        if position.own < goal {
            self.goal = Some((goal, since));
            return;
        }
        let is_level = position.own >= position.leaders_commit;
        if position.is_in_term && (is_level || lag <= CLOSE) {
            self.is_caught_up = true;
        }
        self.goal = (!is_level).then_some((position.leaders_commit, now));
    }
}

/// Returns this server's progress, or `None` if it isn't following a leader's log or is installing a
/// snapshot.
fn position(raft: &Raft) -> Option<LogPosition> {
    if raft.leader().is_none() || raft.is_installing() {
        return None;
    }
    Some(LogPosition {
        own: raft.applied_index().min(raft.durable_index()),
        leaders_commit: raft.leaders_commit()?,
        is_in_term: raft.entry_term(raft.applied_index()) == Some(raft.term()),
    })
}

/// Returns a status notice if this member knows a leader but hasn't caught up with it.
pub(crate) fn behind(node: &Node) -> Option<String> {
    let raft = node.raft.as_ref().filter(|raft| raft.leader().is_some() && !node.lag.is_caught_up)?;
    let what = match position(raft) {
        Some(LogPosition { own, leaders_commit, .. }) if own < leaders_commit => {
            format!("this server has entry {own} of {leaders_commit}")
        }
        None if raft.is_installing() => "this server is copying the leader's snapshot".into(),
        _ => "this server is waiting for the leader to commit its first entry".into(),
    };
    Some(format!("{}: {what}", Status::CATCHING_UP))
}

/// Returns whether the membership change that makes this server a voter is still in progress. Until it
/// completes, the cluster also needs a majority of the old voters.
pub(crate) fn is_being_promoted(node: &Node) -> bool {
    let (Some(own), Some(used), Some(committed)) =
        (node.server(), node.configuration(), &node.roster.committed)
    else {
        return false;
    };
    let has_voted = match &committed.outgoing_voters {
        Some(outgoing) => outgoing.contains(&own),
        None => committed.is_voter(own),
    };
    used.is_voter(own) && !has_voted
}

/// Returns whether this server has to replace a voter that had the same address and whose data directory was
/// lost.
///
/// Sharing an address with a voter's record isn't enough, because intact members can swap their addresses, and the
/// leader records those one at a time.
pub(crate) fn replaces_voter(node: &Node) -> bool {
    let (Some(own), Some(configuration)) = (node.server(), node.configuration()) else { return false };
    let address = &node.options.address;
    // A server that started with an empty data directory can't be an existing member that changed its
    // address. It therefore waits until the lost voter is removed, even if it is already a voter itself.
    let is_intact = matches!(node.membership, Membership::Member { recovered: true })
        && configuration
            .member(own)
            .is_some_and(|record| record.kind == MemberKind::Voter || record.peer_address != *address);
    // A replacement joins after the voter that it replaces, so it has the higher ID.
    let is_lost = |member: &Member| {
        member.kind == MemberKind::Voter
            && member.peer_address == *address
            && member.id < own
            && !node.peers.reaches(member.id)
    };
    !is_intact && configuration.members.iter().any(is_lost)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step has the time in milliseconds, the own index, the leader's commit index, and whether the
    /// follower has caught up.
    #[track_caller]
    fn check(steps: &[(u64, u64, u64, bool)]) {
        let mut lag = Lag::default();
        for &(millis, own, commit, expected) in steps {
            let position = LogPosition { own: Index(own), leaders_commit: Index(commit), is_in_term: true };
            lag.follow(LocalTime::ZERO + Duration::from_millis(millis), position);
            assert_eq!(lag.is_caught_up, expected, "at {millis} ms");
        }
    }

    #[test]
    fn a_busy_follower_catches_up_although_it_is_never_level_and_does_not_flap() {
        check(&[
            (0, 0, 100, false),
            (200, 100, 300, true),
            (2_500, 200, 900, true),
            (3_000, 300, 990, true),
            (5_500, 990, 2_000, true),
        ]);
    }

    #[test]
    fn an_old_commit_index_is_not_enough() {
        check(&[
            (0, 0, 100, false),
            (9_000, 100, 900, false),
            (11_000, 900, 1_000, false),
            (11_500, 1_000, 1_100, true),
        ]);
    }

    #[test]
    fn a_follower_that_stands_still_falls_behind_only_if_the_leader_goes_on() {
        check(&[
            (0, 5, 5, true),
            (60_000, 5, 5, true),
            (61_000, 5, 6, true),
            (64_001, 5, 6, false),
            (70_000, 6, 6, true),
        ]);
    }

    #[test]
    fn the_commit_index_of_a_leader_without_a_commit_does_not_count() {
        let mut lag = Lag::default();
        lag.follow(
            LocalTime::ZERO,
            LogPosition { own: Index(3), leaders_commit: Index(3), is_in_term: false },
        );
        assert!(!lag.is_caught_up);
    }
}

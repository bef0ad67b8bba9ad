//! Defines what a quorum is, and which Raft configuration may follow another.
//!
//! These rules deliberately duplicate those in the Raft implementation. If the checkers shared that code,
//! they couldn't find a bug in it.

use atomix_protocol::{Configuration, Member, MemberKind, ServerId};

/// Returns `true` if the condition holds for more than half of the voters. In a joint configuration, the
/// condition must also hold for more than half of the outgoing voters.
pub fn has_quorum(configuration: &Configuration, holds: impl Fn(&Member) -> bool) -> bool {
    let count = |ids: &[ServerId]| {
        let held = ids.iter().filter(|id| configuration.member(**id).is_some_and(&holds)).count();
        2 * held > ids.len()
    };
    let incoming: Vec<ServerId> = configuration.voters().collect();
    let outgoing = configuration.outgoing_voters.as_deref();
    count(&incoming) && outgoing.is_none_or(count)
}

/// Checks that the configuration `next` is a valid successor of `before`.
///
/// The voters may change only through joint consensus, only standbys (learners) may become voters, and no
/// server ID may be assigned twice.
pub fn follows(before: &Configuration, next: &Configuration) -> Result<(), &'static str> {
    let voters = |configuration: &Configuration| configuration.voters().collect::<Vec<_>>();
    let old = voters(before);
    let new = voters(next);
    match (&before.outgoing_voters, &next.outgoing_voters) {
        (None, None) if old != new => return Err("the voters change without joint consensus"),
        (None, Some(outgoing)) if *outgoing != old => {
            return Err("a change leaves other voters than there were");
        }
        (Some(_), Some(_)) => return Err("a change begins before the one before it is complete"),
        (Some(_), None) if old != new => return Err("a change ends with other voters than it began"),
        _ => {}
    }
    if before.outgoing_voters.is_none() {
        let may_vote = |id: &ServerId| {
            before.member(*id).is_some_and(|m| matches!(m.kind, MemberKind::Learner | MemberKind::Voter))
        };
        if !new.iter().all(may_vote) {
            return Err("a voter was no learner before");
        }
    }
    if before.cluster != next.cluster {
        return Err("the cluster changes its name");
    }
    let known = |member: &Member| match before.member(member.id) {
        Some(same) => same.incarnation == member.incarnation,
        None => member.id.0 >= before.next_server_id,
    };
    if !next.members.iter().all(known) {
        return Err("an id comes back");
    }
    let last = next.members.last().map_or(0, |member| member.id.0);
    let is_sound = next.members.windows(2).all(|pair| pair[0].id < pair[1].id)
        && (1..=7).contains(&new.len())
        && next.next_server_id > last
        && next.next_server_id >= before.next_server_id;
    if is_sound { Ok(()) } else { Err("no configuration at all") }
}

#[cfg(test)]
pub(crate) mod tests {
    use atomix_protocol::{Address, Incarnation};

    use super::*;

    /// A configuration with these members. `next_server_id` is the id of the next new member.
    pub(crate) fn configuration(
        members: &[(u64, MemberKind)],
        outgoing: Option<&[u64]>,
        next_server_id: u64,
    ) -> Configuration {
        let member = |(id, kind): &(u64, MemberKind)| Member {
            id: ServerId(*id),
            incarnation: Incarnation(u128::from(*id)),
            peer_address: Address::default(),
            client_address: Address::default(),
            kind: *kind,
            priority: 0,
        };
        Configuration {
            members: members.iter().map(member).collect(),
            outgoing_voters: outgoing.map(|ids| ids.iter().map(|id| ServerId(*id)).collect()),
            next_server_id,
            ..Configuration::default()
        }
    }

    #[test]
    fn only_what_raft_allows_follows() {
        use MemberKind::{Learner, Leaving, Voter};
        let three = configuration(&[(1, Voter), (2, Voter), (3, Learner)], None, 4);
        let joint = configuration(&[(1, Leaving), (2, Voter), (3, Voter)], Some(&[1, 2]), 4);
        let after = configuration(&[(2, Voter), (3, Voter)], None, 4);
        let more = configuration(&[(1, Voter), (2, Voter), (3, Learner), (4, Learner)], None, 5);
        for (before, next) in [(&three, &joint), (&joint, &after), (&three, &more)] {
            assert_eq!(follows(before, next), Ok(()));
        }
        let one_out = configuration(&[(2, Voter), (3, Learner)], None, 4);
        let other_left = configuration(&[(1, Leaving), (2, Voter), (3, Voter)], Some(&[2, 3]), 4);
        let at_once = configuration(&[(1, Voter), (2, Voter), (3, Learner), (4, Voter)], Some(&[1, 2]), 5);
        let back = configuration(&[(1, Learner), (2, Voter), (3, Voter)], None, 4);
        let given_again = configuration(&[(1, Voter), (2, Voter), (3, Learner)], None, 3);
        for (before, next, why) in [
            (&three, &one_out, "without joint"),
            (&three, &other_left, "other voters than there were"),
            (&three, &at_once, "no learner"),
            (&joint, &joint, "before the one before"),
            (&joint, &one_out, "other voters than it began"),
            (&after, &back, "an id comes back"),
            (&three, &given_again, "no configuration"),
        ] {
            let refused = follows(before, next).unwrap_err();
            assert!(refused.contains(why), "{refused}: {next:?}");
        }
    }

    #[test]
    fn a_quorum_is_one_of_each_side_and_learners_never_count() {
        use MemberKind::{Learner, Leaving, Voter};
        let joint = configuration(&[(1, Leaving), (2, Voter), (3, Voter), (4, Learner)], Some(&[1, 2]), 5);
        let holds = |ids: &'static [u64]| move |member: &Member| ids.contains(&member.id.0);
        assert!(has_quorum(&joint, holds(&[1, 2, 3])));
        assert!(!has_quorum(&joint, holds(&[2, 3, 4])), "of the old side only one");
        assert!(!has_quorum(&joint, holds(&[1, 2, 4])), "of the new side only one");
        let learners = configuration(&[(1, Voter), (2, Learner), (3, Learner)], None, 4);
        assert!(!has_quorum(&learners, holds(&[2, 3])));
    }
}

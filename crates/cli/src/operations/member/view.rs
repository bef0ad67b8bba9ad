//! Determines a cluster's members from the status responses of its servers.

use atomix::admin::Configuration;
use atomix::{ClusterId, Member, Status};

use crate::operations::status::{Answer, answered};

/// The result of querying all known servers once.
#[derive(Clone, Debug)]
pub(super) struct View {
    pub(super) answers: Vec<Answer>,
    /// The leader's status. If there is no leader, this is the status with the highest term, with ties going
    /// to the newest configuration.
    pub(super) status: Status,
    /// The configuration index and the members from `status`.
    pub(super) configuration: Configuration,
}

impl View {
    /// Builds a view from the servers' responses. If `cluster` is set, only servers in that cluster can
    /// supply the member list. Returns `None` if no suitable server responded.
    pub(super) fn of(cluster: Option<ClusterId>, answers: Vec<Answer>) -> Option<Self> {
        let is_wanted =
            |status: &Status| status.cluster.is_some() && cluster.or(status.cluster) == status.cluster;
        let members = answered(&answers).filter(|status| is_wanted(status) && !status.members.is_empty());
        // If two servers claim to be the leader, trust the one with the newer term.
        let rank = |status: &&Status| (leads(status), status.term, status.configuration_index);
        let status = members.max_by_key(rank)?.clone();
        let index = status.configuration_index;
        let members = status.members.clone();
        let configuration = Configuration { index, members, ..Configuration::default() };
        Some(View { answers, status, configuration })
    }

    /// Returns the leader's status, if the leader responded.
    pub(super) fn leader(&self) -> Option<&Status> {
        leads(&self.status).then_some(&self.status)
    }

    /// Returns a member's status. Members are matched by incarnation, so a server that has the same address
    /// but a different data directory doesn't count.
    pub(super) fn of_member(&self, member: &Member) -> Option<&Status> {
        let own = answered(&self.answers).filter(|status| status.incarnation == member.incarnation);
        own.max_by_key(|status| status.term)
    }

    /// Explains why there is no status for a member.
    pub(super) fn silence_of(&self, member: &Member) -> &str {
        let answer = self.answers.iter().find(|answer| answer.address == member.client_address.as_str());
        match answer.map(|answer| &answer.status) {
            Some(Err(failure)) => &failure.message,
            Some(Ok(_)) => "a different server responds at its address",
            None => "not queried",
        }
    }
}

fn leads(status: &Status) -> bool {
    status.role == "leader"
}

#[cfg(test)]
mod tests {
    use atomix::{ClusterId, Incarnation, Index, MemberKind, ServerId, Term};

    use super::*;

    fn answer(role: &str, term: u64, configuration: u64) -> Answer {
        let member = Member {
            id: ServerId(1),
            incarnation: Incarnation(1),
            peer_address: "a:1".into(),
            client_address: "a:1".into(),
            kind: MemberKind::Voter,
            priority: 0,
        };
        let status = Status {
            role: role.into(),
            cluster: Some(ClusterId(1)),
            incarnation: Incarnation(u128::from(term)),
            term: Term(term),
            configuration_index: Index(configuration),
            members: vec![member],
            ..Status::default()
        };
        Answer { address: "a:1".into(), status: Ok(status) }
    }

    #[track_caller]
    fn check(answers: &[Answer], expected: Option<(u64, bool)>) {
        let view = View::of(None, answers.to_vec());
        let found = view.map(|view| (view.configuration.index.0, view.leader().is_some()));
        assert_eq!(found, expected);
    }

    #[test]
    fn the_later_leader_is_right() {
        let silent =
            Answer { address: "b:1".into(), status: Err(crate::exit::failure!(Unreachable, "refused")) };
        check(&[answer("leader", 3, 5), answer("leader", 4, 2), answer("candidate", 9, 9)], Some((2, true)));
        check(&[silent.clone(), answer("follower", 3, 5), answer("follower", 3, 7)], Some((7, false)));
        check(&[silent], None);
        check(&[], None);
        let stranger = Answer { address: "b:1".into(), status: Ok(Status::default()) };
        check(&[stranger], None);
    }

    #[test]
    fn the_leader_of_another_cluster_does_not_count() {
        let mut foreign = answer("leader", 9, 9);
        foreign.status.as_mut().expect("an answer").cluster = Some(ClusterId(2));
        let view = View::of(Some(ClusterId(1)), vec![foreign.clone(), answer("follower", 1, 1)]);
        assert_eq!(view.expect("a view").configuration.index, Index(1));
        assert!(View::of(Some(ClusterId(1)), vec![foreign]).is_none());
    }

    #[test]
    fn a_member_is_known_by_its_directory() {
        let view = View::of(None, vec![answer("leader", 1, 1), answer("joiner", 2, 0)]).expect("a view");
        let mut member = view.configuration.members[0].clone();
        assert_eq!(view.of_member(&member).map(|status| status.role.as_str()), Some("leader"));
        member.incarnation = Incarnation(3);
        assert!(view.of_member(&member).is_none());
        assert_eq!(view.silence_of(&member), "a different server responds at its address");
        member.client_address = "b:1".into();
        assert_eq!(view.silence_of(&member), "not queried");
    }
}

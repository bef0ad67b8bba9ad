//! `atomix member add`, which adds a running server to the cluster.
//!
//! A future voter first joins as a learner, and is promoted once it has caught up. A *predecessor* is an
//! older member at the same address as the new server, and is removed automatically.
//!
//! The cluster doesn't record that a learner is meant to become a voter, because older servers couldn't read
//! such a configuration. If the command is interrupted, the operator must run it again, and it continues from
//! the current members.

use atomix::admin::{Change, ChangeRefused, Configuration, NewMember, members_at};
use atomix::{Index, Member, MemberKind, ServerId, Status};

use super::named;
use super::naming::id_of;
use super::operator::{Operator, refusal};
use super::view::View;
use crate::args::MemberAdd;
use crate::exit::{Exit, Failure, Result, bail, ensure, failure, note};
use crate::operations::status::kind_in_words;

/// The state that `atomix member add` is trying to reach for the new server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Goal {
    kind: MemberKind,
    /// The requested priority, or `None` to keep the member's current one.
    priority: Option<u8>,
    /// The member to remove once the new server has its final role.
    replaces: Option<ServerId>,
}

/// Runs `atomix member add` and returns the final configuration.
pub(super) async fn run(mut operator: Operator, args: &MemberAdd) -> Result<Configuration> {
    let new = newcomer(&args.server, &operator).await?;
    let view = operator.view_with_leader().await?;
    fits(&args.server, &new, &view)?;
    operator.check_version(&args.server, &view).await?;
    let with_log = if args.learner { MemberKind::Learner } else { MemberKind::Voter };
    let kind = if args.reserve { MemberKind::Reserve } else { with_log };
    let mut configuration = view.configuration;
    let known = configuration.member_by_incarnation(new.incarnation);
    let replaces = match &args.replace {
        Some(name) => replaced(name, known, &configuration).await?,
        None => None,
    };
    let goal = Goal { kind, priority: args.priority, replaces };
    if let Some(other) = goal.replaces {
        replaceable(&operator, &args.server, known, other, &configuration).await?;
    }
    let expected = args.options.change(&configuration).expected;
    let is_outdated = known.is_some() && expected != configuration.index;
    if known.is_none() {
        let change = goal.first(expected, &configuration.members, &new);
        for id in &change.remove {
            note(&format!("server {id} will be replaced by {}", args.server));
        }
        configuration = enter(&mut operator, &change, &new).await?;
    }
    let member = configuration.member_by_incarnation(new.incarnation).ok_or_else(|| removed(&new.address))?;
    note(&format!("{} is server {}, {}", args.server, member.id, named(member.kind)));
    if is_outdated {
        return Err(refusal(ChangeRefused::Changed(configuration.index)));
    }
    complete(operator, goal, member.id, configuration).await
}

/// Returns the status of the new server. Retries until the deadline, because the server may have only just
/// started.
pub(super) async fn newcomer(address: &str, operator: &Operator) -> Result<Status> {
    loop {
        match operator.status_of_newcomer(address).await {
            Ok(status) => return Ok(status),
            Err(denied) if denied.exit == Exit::Refused => return Err(denied),
            Err(_) if operator.may_retry().await => {}
            Err(error) => {
                bail!(Unreachable, "{address} is not responding: {error}; start the new server first")
            }
        }
    }
}

/// Checks that the server can be added. Rejects a server that belongs to another cluster or that runs on a
/// removed member's data directory.
pub(super) fn fits(address: &str, new: &Status, view: &View) -> Result {
    let Some(cluster) = new.cluster else { return Ok(()) };
    // If the new server has a newer configuration than `view`, it may have joined after we queried the
    // cluster.
    let knows_more = new.configuration_index > view.configuration.index && new.role != "removed";
    let own = new.members.iter().find(|member| member.incarnation == new.incarnation);
    let reason = match new.server.or(own.map(|own| own.id)) {
        _ if view.status.cluster != Some(cluster) => bail!(
            "{address} belongs to cluster {cluster}; check the address and --cluster, and leave the server alone if that \
             cluster is still needed. Otherwise, move its data aside and start it with an empty data directory"
        ),
        _ if knows_more || view.configuration.member_by_incarnation(new.incarnation).is_some() => {
            return Ok(());
        }
        Some(id) => format!("was server {id}, which has been removed: a removed member can't be added again"),
        None => {
            "has the data directory of a member that has been removed: a removed member can't be added again"
                .into()
        }
    };
    bail!(
        "{address} {reason}; if you might still need the old data, move it aside rather than deleting \
         it. Then start the server with an empty data directory"
    )
}

/// Resolves the argument of `--replace` to a member ID. Returns `None` if the argument is an address and an
/// earlier run of this command already replaced the member there.
///
/// `known` is the new server's entry in the configuration, if it is already a member.
async fn replaced(
    name: &str,
    known: Option<&Member>,
    configuration: &Configuration,
) -> Result<Option<ServerId>> {
    if let Some(own) = known.filter(|_| name.parse::<u64>().is_err()) {
        match members_at(&configuration.members, name).await[..] {
            // The address belongs to the new server itself. Any older member at that address is removed even
            // without `--replace`.
            [member] if member.id == own.id => return Ok(None),
            // No member has this address. If the new server is already a voter, an earlier run of this
            // command may have removed the member. Otherwise, the address is probably mistyped, which `id_of`
            // reports.
            [] if own.kind == MemberKind::Voter => {
                note(&format!("no member has the address {name}, so no member will be removed"));
                return Ok(None);
            }
            _ => {}
        }
    }
    id_of(name, configuration).await.map(Some)
}

/// Checks that the new server can replace `other`. Fails if `other` isn't a member, unless an earlier run of
/// this command may have removed it. Also fails if `other` is still a member but the new server is already a
/// voter, or is `other` itself.
async fn replaceable(
    operator: &Operator,
    address: &str,
    known: Option<&Member>,
    other: ServerId,
    configuration: &Configuration,
) -> Result {
    if configuration.member(other).is_some() {
        let Some(&Member { id, kind, .. }) = known else { return Ok(()) };
        ensure(
            id != other,
            format!("{address} is the address of server {other}, and a server can't replace itself"),
        )?;
        let reason = format!("server {id} is already a voter, so it can't replace another server");
        return ensure(
            kind != MemberKind::Voter,
            format!("{reason}; to remove server {other} anyway, use `atomix member remove {other}`"),
        );
    }
    // Request a plan only to learn the next unused server ID, which tells us whether `other` ever existed. It
    // doesn't matter that the leader would reject this change.
    let change = Change { expected: configuration.index, remove: vec![other], ..Change::default() };
    let has_existed = other.0 < operator.plan(change).await?.configuration.next_server_id;
    ensure(
        has_existed,
        format!("this cluster has never had a server {other}; `atomix member list` shows the members"),
    )?;
    let reason = format!("server {other} is no longer a member, so there is nothing to replace");
    ensure(known.is_some(), format!("{reason}: add {address} without --replace"))?;
    note(&format!("server {other} was already removed"));
    Ok(())
}

/// Builds the `NewMember` entry for the server with the given status.
pub(super) fn new_member(new: &Status, kind: MemberKind, priority: u8) -> NewMember {
    let Status { incarnation, address: peer_address, client_address, .. } = new.clone();
    NewMember { incarnation, peer_address, client_address, kind, priority }
}

/// Returns the members that have the same address as the new server but a different data directory. These are
/// presumably earlier servers whose data was lost. Members that are already leaving are excluded.
pub(super) fn predecessors(members: &[Member], new: &Status) -> Vec<ServerId> {
    let at_its_address = members.iter().filter(|member| member.peer_address == new.address);
    let others = at_its_address.filter(|member| member.incarnation != new.incarnation);
    others.filter(|member| member.kind != MemberKind::Leaving).map(|member| member.id).collect()
}

/// Submits the change that adds the server, and returns the resulting configuration.
async fn enter(operator: &mut Operator, change: &Change, new: &Status) -> Result<Configuration> {
    match operator.make(change).await? {
        // The server may have joined on its own in the meantime, which is just as good.
        Err(refused @ (ChangeRefused::Changed(_) | ChangeRefused::AlreadyMember(_))) => {
            let configuration = operator.view().await?.configuration;
            configuration.member_by_incarnation(new.incarnation).ok_or_else(|| refusal(refused))?;
            Ok(configuration)
        }
        made => made.map_err(refusal),
    }
}

/// Submits changes until the member has its requested role and priority. A promotion to voter is retried
/// until the member has caught up or the deadline passes.
async fn complete(
    mut operator: Operator,
    goal: Goal,
    id: ServerId,
    mut configuration: Configuration,
) -> Result<Configuration> {
    let mut is_reported = false;
    while let Some(change) = goal.next(&configuration, id)? {
        let kind = configuration.member(id).map(|member| named(member.kind)).unwrap_or_default();
        match operator.make(&change).await? {
            Ok(changed) => {
                report(&change);
                configuration = changed;
            }
            Err(refused @ ChangeRefused::NotCaughtUp { behind, .. }) => {
                let advice = format!(
                    "run `atomix member promote {id}` once the server has caught up, or retry with a \
                     longer --timeout"
                );
                ensure(
                    operator.may_retry().await,
                    format!("{refused}; server {id} is still {kind}: {advice}"),
                )?;
                if !is_reported {
                    is_reported = true;
                    note(&format!("server {id} is {behind} entries behind: waiting for it to catch up"));
                }
            }
            // The configuration changed, for example because the leader automatically promoted a server that
            // joined on its own. Continue from the new configuration.
            Err(ChangeRefused::Changed(_)) if operator.has_time() => {
                configuration = operator.view().await?.configuration;
            }
            Err(refused) => bail!("{refused}; server {id} is still {kind}"),
        }
    }
    Ok(configuration)
}

fn report(Change { remove, set_kind, set_priority, .. }: &Change) {
    for id in remove {
        note(&format!("server {id} was replaced and is no longer a member"));
    }
    for (id, kind) in set_kind {
        note(&format!("server {id} is {}", named(*kind)));
    }
    for (id, priority) in set_priority {
        note(&format!("server {id} has priority {priority}"));
    }
}

fn removed(server: &impl std::fmt::Display) -> Failure {
    failure!("{server} was removed by another membership change in the meantime; see `atomix member list`")
}

impl Goal {
    /// Returns the first change, which adds the server as a non-voter. The change also removes any
    /// predecessor, because two members can't share an address.
    fn first(&self, expected: Index, members: &[Member], new: &Status) -> Change {
        let kind = if self.kind == MemberKind::Reserve { MemberKind::Reserve } else { MemberKind::Learner };
        let mut remove = predecessors(members, new);
        // Remove the replaced member now, unless the new server will become a voter. In that case, the member
        // is removed together with the promotion.
        if let Some(replaced) = self.replaces
            && self.kind != MemberKind::Voter
            && !remove.contains(&replaced)
        {
            remove.push(replaced);
        }
        let add = vec![new_member(new, kind, self.priority.unwrap_or_default())];
        Change { expected, add, remove, ..Change::default() }
    }

    /// Returns the next change that member `id` needs to reach its requested role and priority, or `None` if
    /// nothing is left to do. The final change also removes the members that `id` replaces.
    fn next(&self, configuration: &Configuration, id: ServerId) -> Result<Option<Change>> {
        let own = configuration.member(id).filter(|member| member.kind != MemberKind::Leaving);
        let own = own.ok_or_else(|| removed(&format!("server {id}")))?;
        let kind = self.next_kind(own)?;
        let priority = self.priority.filter(|wanted| *wanted != own.priority);
        let is_last = kind.unwrap_or(own.kind) == self.kind;
        let leaves = |member: &&Member| {
            let is_predecessor = member.id < own.id && member.peer_address == own.peer_address;
            member.kind != MemberKind::Leaving && (Some(member.id) == self.replaces || is_predecessor)
        };
        let remove: Vec<ServerId> = if is_last {
            configuration.members.iter().filter(leaves).map(|member| member.id).collect()
        } else {
            Vec::new()
        };
        let is_done = kind.is_none() && priority.is_none() && remove.is_empty();
        if is_done {
            return Ok(None);
        }
        Ok(Some(Change {
            expected: configuration.index,
            set_kind: kind.map(|kind| (id, kind)).into_iter().collect(),
            set_priority: priority.map(|priority| (id, priority)).into_iter().collect(),
            remove,
            ..Change::default()
        }))
    }

    /// Returns the role that the member should get next, or `None` if it already has the requested one. Fails
    /// if that would be a demotion, which `member add` never performs.
    fn next_kind(&self, own: &Member) -> Result<Option<MemberKind>> {
        use MemberKind::{Learner, Reserve, Voter};
        match (own.kind, self.kind) {
            (present, wanted) if present == wanted => Ok(None),
            (Learner, Voter) => Ok(Some(Voter)),
            (Reserve, Learner | Voter) => Ok(Some(Learner)),
            (present, wanted) => {
                let id = own.id;
                let present = kind_in_words(present);
                let wanted = kind_in_words(wanted);
                bail!(
                    "server {id} is already a {present}; to lower its role, use `atomix member demote {id} \
                     --to {wanted}`"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use atomix::{ClusterId, Incarnation};

    use super::*;
    use crate::exit::Exit;
    use crate::operations::status::Answer;
    use MemberKind::{Learner, Reserve, Voter};

    fn member(id: u64, address: &str, kind: MemberKind) -> Member {
        Member {
            id: ServerId(id),
            incarnation: Incarnation(u128::from(id)),
            peer_address: address.into(),
            client_address: address.into(),
            kind,
            priority: 2,
        }
    }

    /// Server 4 has this kind. The others are voter 1, and voter 2, which had the address of server 4 before.
    #[track_caller]
    fn check(kind: MemberKind, goal: Goal, expected: &str) {
        let members = vec![member(1, "a:1", Voter), member(2, "d:1", Voter), member(4, "d:1", kind)];
        let words = match goal
            .next(&Configuration { index: Index(7), members, ..Configuration::default() }, ServerId(4))
        {
            Ok(None) => "done".to_owned(),
            Err(failure) => {
                assert_eq!(failure.exit, Exit::Refused);
                failure.message
            }
            Ok(Some(change)) => {
                assert_eq!((change.expected, change.add.len()), (Index(7), 0));
                let kinds = change.set_kind.iter().map(|(id, kind)| format!("{id}={kind:?}"));
                let priorities = change.set_priority.iter().map(|(id, priority)| format!("{id}^{priority}"));
                let removed = change.remove.iter().map(|id| format!("-{id}"));
                kinds.chain(priorities).chain(removed).collect::<Vec<_>>().join(" ")
            }
        };
        assert!(words.contains(expected), "{words}");
    }

    fn goal(kind: MemberKind, priority: Option<u8>, replaces: Option<u64>) -> Goal {
        Goal { kind, priority, replaces: replaces.map(ServerId) }
    }

    #[test]
    fn replaced_members_leave_with_the_last_change() {
        check(Learner, goal(Voter, None, None), "4=Voter -2");
        check(Learner, goal(Voter, None, Some(1)), "4=Voter -1 -2");
        check(Reserve, goal(Voter, Some(3), Some(1)), "4=Learner 4^3");
        check(Learner, goal(Learner, None, Some(1)), "-1 -2");
        check(Learner, goal(Voter, None, Some(3)), "4=Voter -2");
    }

    #[test]
    fn every_option_is_done_or_refused() {
        check(Learner, goal(Voter, Some(5), None), "4=Voter 4^5 -2");
        check(Learner, goal(Voter, Some(2), None), "4=Voter -2");
        let refused = "server 4 is already a voter; to lower its role, use `atomix member demote 4 --to \
            learner`";
        check(Voter, goal(Learner, None, None), refused);
        check(Learner, goal(Reserve, None, None), "server 4 is already a learner");
    }

    #[test]
    fn a_reached_goal_needs_no_change() {
        let members = vec![member(1, "a:1", Voter), member(4, "d:1", Voter)];
        let configuration = Configuration { index: Index(7), members, ..Configuration::default() };
        let next = |goal: Goal, id| goal.next(&configuration, ServerId(id));
        assert_eq!(next(goal(Voter, None, None), 4), Ok(None));
        assert_eq!(next(goal(Voter, Some(2), Some(3)), 4), Ok(None), "server 3 has left already");
        assert!(next(goal(Voter, None, None), 9).is_err(), "removed again");
        assert_eq!(next(goal(Voter, None, None), 1), Ok(None), "a later member is no predecessor");
    }

    #[test]
    fn a_predecessor_has_the_address_and_another_directory() {
        let members = [member(1, "a:1", Voter), member(2, "b:1", Voter)];
        let at = |address: &str, incarnation| Status {
            address: address.into(),
            incarnation: Incarnation(incarnation),
            ..Status::default()
        };
        let found = |new: &Status| predecessors(&members, new);
        assert_eq!(found(&at("b:1", 9)), [ServerId(2)]);
        assert_eq!(found(&at("b:1", 2)), [], "it is the member itself");
        assert_eq!(found(&at("c:1", 9)), []);
    }

    #[test]
    fn a_directory_of_the_cluster_fits_only_if_it_is_a_members() {
        let of_cluster = |incarnation, index, cluster| Status {
            incarnation: Incarnation(incarnation),
            cluster: Some(ClusterId(cluster)),
            configuration_index: Index(index),
            members: vec![member(1, "a:1", Voter), member(2, "b:1", Voter)],
            ..Status::default()
        };
        let leader =
            Status { role: "leader".into(), members: vec![member(1, "a:1", Voter)], ..of_cluster(1, 7, 5) };
        let answer = Answer { address: "a:1".into(), status: Ok(leader) };
        let view = View::of(None, vec![answer]).expect("a view");
        let fit = |new: &Status| fits("b:1", new, &view).map_err(|failure| (failure.exit, failure.message));
        assert_eq!(fit(&Status::default()), Ok(()), "an empty directory");
        assert_eq!(fit(&of_cluster(1, 7, 5)), Ok(()), "a member");
        assert_eq!(fit(&of_cluster(2, 8, 5)), Ok(()), "it may be a member by now");
        for (new, words) in [
            (of_cluster(1, 7, 6), "belongs to cluster"),
            (of_cluster(2, 6, 5), "was server 2, which has been removed"),
            (of_cluster(9, 7, 5), "a member that has been removed"),
        ] {
            let (exit, message) = fit(&new).expect_err(words);
            assert_eq!(exit, Exit::Refused);
            assert!(message.contains(words) && message.ends_with("empty data directory"), "{message}");
        }
    }
}

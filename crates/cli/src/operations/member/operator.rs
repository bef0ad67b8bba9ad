//! Sends the requests of `atomix member` to the leader, with retries, and finds out what happened when a
//! response is lost.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use atomix::admin::{
    Change, ChangeRefused, Configuration, ManageAction, ManageOutcome, NewMember, Plan, TransferRefused,
    manage_cluster_over, manage_over,
};
use atomix::doctor::Outlook;
use atomix::{
    ClusterId, Error, Index, ServerId, Status, Term, Transport, cluster_counters_over,
    newcomer_status_through,
};
use tokio::time::{Instant, sleep, timeout};

use super::naming::id_of;
use super::view::View;
use crate::args::Cluster;
use crate::exit::{Exit, Failure, Result, bail, denial, failure};
use crate::operations::{answers, status};

/// How long to wait before retrying a request.
const PAUSE: Duration = Duration::from_millis(50);
/// The minimum time to wait for a response, even if the command's deadline has passed.
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_millis(200);
/// How long to wait for a new server to respond directly before asking the leader to relay the request.
const HEAD_START: Duration = Duration::from_millis(250);
/// How long to wait for a server's status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends the requests of one `atomix member` command, which all share one deadline.
pub(super) struct Operator {
    transport: Arc<dyn Transport>,
    /// Creates a transport that doesn't present the access token. A server that isn't a member yet doesn't know
    /// any tokens, and rejects them all.
    ///
    /// This reads the TLS files again, which fails if they are pipes, so it is only called when needed.
    without_token: Box<dyn Fn() -> Result<Arc<dyn Transport>> + Send + Sync>,
    /// A wrapper around `transport` that can reach a server through another server if a direct connection
    /// fails. The wrapper remembers which cluster responds at the addresses in `--cluster`.
    with_relays: Arc<dyn Transport>,
    cluster: Cluster,
    /// The ID of the first cluster that responded. We need it to check later responses: if we reach the
    /// cluster through a tunnel, connecting directly to a member's address may lead to a different cluster.
    cluster_id: Option<ClusterId>,
    /// The addresses in `--cluster`, followed by the member addresses that we learned from those servers.
    addresses: Vec<String>,
    /// The newest term in which the `view` method saw a leader. The `look_for` method uses this term to
    /// recognize a leader that was elected after we sent our request.
    term: Term,
    until: Instant,
}

impl Operator {
    /// Creates an operator and starts the `--timeout` deadline.
    pub(super) fn new(cluster: &Cluster) -> Result<Self> {
        let identity = cluster.identity.clone();
        Ok(Operator::over(cluster.identity.transport()?, move || identity.transport_with(None), cluster))
    }

    /// Like [`Operator::new`], but uses the given transports.
    pub(super) fn over(
        transport: Arc<dyn Transport>,
        without_token: impl Fn() -> Result<Arc<dyn Transport>> + Send + Sync + 'static,
        cluster: &Cluster,
    ) -> Self {
        let addresses = cluster.cluster.clone();
        let until = Instant::now() + cluster.timeout;
        let with_relays = atomix::with_relays(transport.clone(), &cluster.cluster);
        Operator {
            transport,
            without_token: Box::new(without_token),
            with_relays,
            cluster: cluster.clone(),
            cluster_id: None,
            addresses,
            term: Term::ZERO,
            until,
        }
    }

    /// Returns the status of a server that may not be a member yet. If this machine can't reach the server,
    /// the leader relays the request.
    pub(super) async fn status_of_newcomer(&self, address: &str) -> Result<Status> {
        let mut direct = pin!(self.ask_newcomer(address));
        let failure = match timeout(HEAD_START, &mut direct).await {
            Ok(Err(failure)) if failure.exit != Exit::Refused => Some(failure),
            Ok(answer) => return answer,
            Err(_) => None,
        };
        let relayed = newcomer_status_through(self.transport.clone(), &self.cluster.cluster, address);
        match (timeout(STATUS_TIMEOUT, relayed).await, failure) {
            (Ok(Ok(status)), _) => Ok(status),
            (Ok(Err(denied @ Error::Denied(_))), _) => Err(denial::of_manager(denied)),
            (Ok(Err(Error::Unreachable { reason, .. })), Some(failure)) => {
                Err(failure!(Unreachable, "{failure}; connecting through the leader also failed: {reason}"))
            }
            (_, Some(failure)) => Err(failure),
            (_, None) => direct.await,
        }
    }

    /// Queries a new server directly. If that fails, retries without the access token.
    async fn ask_newcomer(&self, address: &str) -> Result<Status> {
        let with_token = status::query_one(&self.transport, address, STATUS_TIMEOUT).await;
        let Err(failure) = with_token else { return with_token };
        status::query_one(&(self.without_token)()?, address, STATUS_TIMEOUT).await.or(Err(failure))
    }

    /// Rejects a new server whose version is too old for the features that the cluster uses. Such a server
    /// also detects this itself and stops, so the check fails if the new server no longer responds.
    pub(super) async fn check_version(&self, address: &str, view: &View) -> Result {
        let counter = async |transport: Arc<dyn Transport>, address: &str, wanted: &str| {
            let counters =
                timeout(STATUS_TIMEOUT, cluster_counters_over(transport, address)).await.ok()?.ok()?;
            counters.into_iter().find(|(name, _)| name == wanted).map(|(_, number)| number)
        };
        let without_token = (self.without_token)()?;
        let numbers = tokio::join!(
            counter(without_token, address, "version_number"),
            counter(self.with_relays.clone(), view.status.client_address.as_str(), "needed_version_number"),
        );
        if numbers.0.is_none() {
            self.status_of_newcomer(address).await?;
        }
        if let (Some(version), Some(needed)) = numbers
            && version < needed
        {
            let needed = status::format_version(needed);
            bail!(
                "the cluster uses features of Atomix {needed}; start {address} with that version or a newer \
                 one"
            );
        }
        Ok(())
    }

    /// Returns each member's zone and next planned change if the cluster uses automatic roles.
    pub(super) async fn outlooks(&self, view: &View) -> Vec<Outlook> {
        answers::outlooks(&*self.with_relays, view.leader(), STATUS_TIMEOUT).await
    }

    /// Returns whether there is time for another attempt.
    pub(super) fn has_time(&self) -> bool {
        Instant::now() < self.until
    }

    /// Pauses before another attempt and returns `true`, or returns `false` immediately if the deadline has
    /// passed.
    pub(super) async fn may_retry(&self) -> bool {
        let has_time = self.has_time();
        if has_time {
            sleep(PAUSE).await;
        }
        has_time
    }

    /// Returns the members as the leader sees them. If the deadline passes first, returns the result of the
    /// last query instead.
    ///
    /// Waits while there is no leader or the configuration is joint. Leaving a joint configuration changes
    /// the configuration index, so a change based on the current index would be rejected.
    pub(super) async fn view(&mut self) -> Result<View> {
        loop {
            let view = self.look().await;
            let leader = view.as_ref().ok().and_then(View::leader);
            // Retrying won't fix a missing permission or an invalid `--cluster`.
            let is_final =
                view.as_ref().is_err_and(|failure| matches!(failure.exit, Exit::Refused | Exit::Usage));
            let is_settled = leader.is_some_and(|leader| !leader.joint);
            if is_final || is_settled || !self.may_retry().await {
                self.term = leader.map_or(self.term, |leader| leader.term.max(self.term));
                return view;
            }
        }
    }

    /// Like [`Operator::view`], but fails if there is no leader, because the other servers may be out of
    /// date.
    pub(super) async fn view_with_leader(&mut self) -> Result<View> {
        let view = self.view().await?;
        if view.leader().is_none() {
            let tried = self.addresses.join(", ");
            bail!(
                Unreachable,
                "the cluster has no leader (tried {tried}): check that a majority of the voters are \
                 running and can reach each other"
            );
        }
        Ok(view)
    }

    /// Queries the servers once for their view of the members, and remembers any new member addresses. Fails
    /// if the servers in `--cluster` belong to different clusters.
    pub(super) async fn look(&mut self) -> Result<View> {
        let within = self.cluster.timeout.min(STATUS_TIMEOUT);
        let answers = status::query_all(&self.with_relays, &self.addresses, within).await?;
        if let Some(different) = status::different_clusters(&self.cluster.cluster, &answers) {
            return Err(Error::from(different).into());
        }
        let wanted = self.cluster_id.or_else(|| listed_cluster(&self.cluster.cluster, &answers));
        let Some(view) = View::of(wanted, answers) else {
            let tried = self.addresses.join(", ");
            let advice = "check --cluster, or form the cluster first";
            bail!(Unreachable, "no member of a cluster answered (tried {tried}); {advice}");
        };
        self.cluster_id = view.status.cluster;
        let members = view.configuration.members.iter().map(|member| member.client_address.to_string());
        let new: Vec<String> = members.filter(|address| !self.addresses.contains(address)).collect();
        self.addresses.extend(new);
        Ok(view)
    }

    /// Submits a membership change, and retries temporary rejections until the deadline.
    ///
    /// The inner error is the leader's rejection. The outer error covers all other failures, such as an
    /// unreachable leader, a missing permission or a lost response.
    pub(super) async fn make(&mut self, change: &Change) -> Result<Result<Configuration, ChangeRefused>> {
        loop {
            match self.request(ManageAction::Change(change.clone())).await? {
                ManageOutcome::Changed(configuration) => return Ok(Ok(configuration)),
                ManageOutcome::ChangeRefused(refused) if is_temporary(&refused) && self.may_retry().await => {
                }
                ManageOutcome::ChangeRefused(refused) => return Ok(Err(refused)),
                ManageOutcome::Unknown => return self.look_for(change).await.map(Ok),
                other => return Err(unexpected(&other)),
            }
        }
    }

    /// Returns the effect of a change without making it.
    pub(super) async fn plan(&self, change: Change) -> Result<Plan> {
        match self.request(ManageAction::Plan(change)).await? {
            ManageOutcome::Planned(plan) => Ok(*plan),
            ManageOutcome::ChangeRefused(refused) => Err(refusal(refused)),
            other => Err(unexpected(&other)),
        }
    }

    /// Transfers leadership and returns the ID of the new leader.
    pub(super) async fn transfer(&mut self, to: Option<&str>) -> Result<ServerId> {
        // Look up the current members first, because the servers in `--cluster` may no longer be members.
        let view = self.view().await?;
        let before = view.leader().and_then(|leader| leader.server);
        let to = match to {
            Some(name) => Some(id_of(name, &view.configuration).await?),
            None => None,
        };
        loop {
            let refused = match self.request(ManageAction::Transfer(to)).await? {
                ManageOutcome::Transferred(leader) => return arrived(to, leader),
                ManageOutcome::TransferRefused(refused) => refused,
                ManageOutcome::Unknown => return self.look_for_leader(to, before).await,
                other => return Err(unexpected(&other)),
            };
            match (refused, to) {
                (TransferRefused::Pending | TransferRefused::Changing, _) if self.may_retry().await => {}
                // The transfer may still happen, because the target may have received the leader's request.
                (TransferRefused::TimedOut, _) => return self.look_for_leader(to, before).await,
                (TransferRefused::Nobody, Some(id)) => {
                    bail!("server {id} is not responding to the leader, so the leader was not changed")
                }
                (reason, _) => bail!("{reason}; the leader was not changed"),
            }
        }
    }

    /// Waits briefly for the new leader to appear after a transfer whose outcome is unknown.
    async fn look_for_leader(&mut self, to: Option<ServerId>, before: Option<ServerId>) -> Result<ServerId> {
        let begin = Instant::now();
        loop {
            match self.look().await.ok().and_then(|view| view.leader()?.server) {
                Some(leader) if to.map_or(Some(leader) != before, |to| leader == to) => return Ok(leader),
                _ if begin.elapsed() <= STATUS_TIMEOUT && self.may_retry().await => {}
                _ => return Err(unknown("the transfer", "atomix status")),
            }
        }
    }

    async fn request(&self, action: ManageAction) -> Result<ManageOutcome> {
        let left = self.until.saturating_duration_since(Instant::now()).max(MIN_REQUEST_TIMEOUT);
        let servers = self.addresses.iter().map(String::as_str);
        // Use `with_relays`, because only that transport distinguishes the addresses in `--cluster` from the
        // member addresses that we discovered. If this cluster is a clone, a discovered address may lead to
        // the original cluster.
        let transport = self.with_relays.clone();
        let outcome = match self.cluster_id {
            Some(cluster) => manage_cluster_over(transport, servers, cluster, action, left).await,
            None => manage_over(transport, servers, action, left).await,
        };
        outcome.map_err(denial::of_manager)
    }

    /// Polls the configuration to find out whether a change took effect after its response was lost.
    async fn look_for(&mut self, change: &Change) -> Result<Configuration> {
        // If the request timed out, it may still be on its way. Its recipient could be the current leader,
        // because the search for a leader may have found a newer one than `self.term` suggests.
        let may_still_arrive = !self.has_time();
        let mut successor = None;
        loop {
            if let Ok(view) = self.look().await
                && let Some(leader) = view.leader()
            {
                if shows(leader, change) {
                    return Ok(view.configuration);
                }
                if !may_still_arrive && is_lost(leader, change, self.term, &mut successor) {
                    bail!(
                        "the leader failed before it made the change, so nothing was changed; run the \
                         command again"
                    );
                }
            }
            if !self.may_retry().await {
                return Err(unknown("the change", "atomix member list"));
            }
        }
    }
}

/// Returns the ID of the cluster that responded at the addresses in `--cluster`.
fn listed_cluster(listed: &[String], answers: &[status::Answer]) -> Option<ClusterId> {
    let listed = atomix::parse_addresses(listed).ok()?;
    let of_listed = answers.iter().filter(|answer| listed.iter().any(|it| it.as_str() == answer.address));
    of_listed.filter_map(|answer| answer.status.as_ref().ok()).find_map(|status| status.cluster)
}

/// Returns whether the leader has committed a configuration that is newer than `change.expected` and that
/// includes the whole change.
fn shows(leader: &Status, change: &Change) -> bool {
    let member = |id: &ServerId| leader.members.iter().find(|member| member.id == *id);
    let is_later = leader.configuration_index > change.expected;
    let is_committed = leader.commit_index >= leader.configuration_index && !leader.joint;
    let has_kind = |(id, kind): &(ServerId, _)| member(id).is_some_and(|member| member.kind == *kind);
    let has_priority =
        |(id, priority): &(ServerId, u8)| member(id).is_some_and(|member| member.priority == *priority);
    let is_member =
        |new: &NewMember| leader.members.iter().any(|member| member.incarnation == new.incarnation);
    is_later
        && is_committed
        && change.remove.iter().all(|id| member(id).is_none())
        && change.set_kind.iter().all(has_kind)
        && change.set_priority.iter().all(has_priority)
        && change.add.iter().all(is_member)
}

/// Returns whether a change definitely didn't take effect and never will.
///
/// This is the case once a leader from a term after `requested_in` has committed an entry of its own term and
/// still has the configuration from before the change.
///
/// `seen` stores that leader's term and its last log index when we first saw it. The first entry of its term
/// is at or before that index, so the entry is committed once the commit index gets there.
fn is_lost(leader: &Status, change: &Change, requested_in: Term, seen: &mut Option<(Term, Index)>) -> bool {
    let is_new_leader = seen.is_none_or(|(term, _)| term < leader.term);
    if is_new_leader {
        *seen = Some((leader.term, leader.last_index));
    }
    let is_established = seen.is_some_and(|(term, last)| term == leader.term && leader.commit_index >= last);
    let is_unchanged = leader.configuration_index == change.expected && !leader.joint;
    leader.term > requested_in && is_established && is_unchanged
}

/// Checks that the requested server, if any, is the one that became the leader.
fn arrived(to: Option<ServerId>, leader: ServerId) -> Result<ServerId> {
    let Some(to) = to.filter(|to| *to != leader) else { return Ok(leader) };
    bail!("server {leader} became the leader instead of server {to}; run the command again")
}

/// Returns whether the leader might accept the same change if we retry shortly.
fn is_temporary(refused: &ChangeRefused) -> bool {
    use ChangeRefused::{Busy, HandingOver, NotEstablished, Pending};
    matches!(refused, NotEstablished | Pending(_) | HandingOver | Busy)
}

/// Converts the leader's rejection of a change into a failure with advice.
pub(super) fn refusal(refused: ChangeRefused) -> Failure {
    let advice = match &refused {
        ChangeRefused::Changed(_) => "check the membership with `atomix member list`, then retry",
        ChangeRefused::UnknownMember(_) => "`atomix member list` shows the members",
        ChangeRefused::AlreadyMember(_) => {
            "if `atomix member list` shows the server, there is nothing to do. If the server was \
             removed, move its data aside and start it with an empty data directory"
        }
        ChangeRefused::NotALearner => "promote the server to learner first, and wait until it has caught up",
        ChangeRefused::NotCaughtUp { .. } => {
            "retry once `atomix member list` shows that the server has caught up"
        }
        ChangeRefused::NoQuorum { .. } => {
            "start the servers that aren't responding (including any with a hung disk). Don't remove \
             them unless they are permanently gone"
        }
        refused if is_temporary(refused) => "retry in a moment",
        _ => "nothing was changed",
    };
    failure!("{refused}; {advice}")
}

fn unknown(what: &str, command: &str) -> Failure {
    let advice = format!("check with `{command}`");
    failure!(OutcomeUnknown, "the request timed out: {what} may have happened, or may still happen; {advice}")
}

fn unexpected(outcome: &ManageOutcome) -> Failure {
    let reason = format!(
        "the leader sent an unexpected response: {outcome:?}; check whether it runs a different version of \
         Atomix"
    );
    Failure::new(Exit::OutcomeUnknown, reason)
}

#[cfg(test)]
mod tests {
    use atomix::{Incarnation, Member, MemberKind};

    use super::*;

    fn member(id: u64, kind: MemberKind) -> Member {
        Member {
            id: ServerId(id),
            incarnation: Incarnation(u128::from(id)),
            peer_address: "a:1".into(),
            client_address: "a:1".into(),
            kind,
            priority: 0,
        }
    }

    fn leader() -> Status {
        Status {
            members: vec![member(1, MemberKind::Voter), member(4, MemberKind::Learner)],
            configuration_index: Index(8),
            commit_index: Index(8),
            ..Status::default()
        }
    }

    fn removal(expected: u64) -> Change {
        Change { expected: Index(expected), remove: vec![ServerId(2)], ..Change::default() }
    }

    #[track_caller]
    fn check(leader: &Status, change: &Change, expected: bool) {
        assert_eq!(shows(leader, change), expected, "{change:?}");
    }

    #[test]
    fn a_lost_answer_is_made_up_for_by_a_committed_configuration_that_is_later() {
        check(&leader(), &removal(7), true);
        check(&leader(), &removal(8), false);
        check(&Status { commit_index: Index(7), ..leader() }, &removal(7), false);
        check(&Status { joint: true, ..leader() }, &removal(7), false);
    }

    #[test]
    fn a_configuration_shows_a_change_only_with_all_its_parts() {
        check(&leader(), &Change { remove: vec![ServerId(1)], ..removal(7) }, false);
        let kinds = |kind| Change { set_kind: vec![(ServerId(4), kind)], ..removal(7) };
        check(&leader(), &kinds(MemberKind::Learner), true);
        check(&leader(), &kinds(MemberKind::Voter), false);
        let priorities = |priority| Change { set_priority: vec![(ServerId(4), priority)], ..removal(7) };
        check(&leader(), &priorities(0), true);
        check(&leader(), &priorities(1), false);
    }

    #[test]
    fn a_change_is_lost_if_a_later_leader_is_established_without_it() {
        let at = |term, configuration, commit, last| Status {
            term: Term(term),
            configuration_index: Index(configuration),
            commit_index: Index(commit),
            last_index: Index(last),
            ..leader()
        };
        let lost = |statuses: &[Status]| {
            let mut seen = None;
            statuses.iter().any(|status| is_lost(status, &removal(7), Term(3), &mut seen))
        };
        assert!(lost(&[at(4, 7, 9, 9)]));
        assert!(lost(&[at(4, 7, 8, 10), at(4, 7, 10, 12)]), "under load");
        assert!(!lost(&[at(4, 7, 8, 9)]), "its own entry may not be committed");
        assert!(!lost(&[at(3, 7, 9, 9)]), "this leader may have been asked");
        assert!(!lost(&[at(4, 8, 9, 9)]), "it is on its way, or another is");
        assert!(!lost(&[Status { joint: true, ..at(4, 7, 9, 9) }]));
        assert!(!lost(&[at(4, 7, 8, 10), at(5, 7, 10, 12)]), "another leader by now");
    }

    #[test]
    fn a_transfer_reaches_the_wanted_server() {
        assert_eq!(arrived(None, ServerId(2)), Ok(ServerId(2)));
        assert_eq!(arrived(Some(ServerId(2)), ServerId(2)), Ok(ServerId(2)));
        let other = arrived(Some(ServerId(3)), ServerId(2)).expect_err("another server leads");
        assert_eq!(other.exit, Exit::Refused);
        assert!(other.message.contains("server 2 became the leader instead of server 3"), "{other}");
    }

    #[test]
    fn refusals_exit_with_1_and_say_what_to_do() {
        for refused in [
            ChangeRefused::NotEstablished,
            ChangeRefused::Pending(Index(3)),
            ChangeRefused::Changed(Index(3)),
            ChangeRefused::NotCaughtUp { server: ServerId(4), behind: 12 },
            ChangeRefused::Voters(0),
        ] {
            let words = refused.to_string();
            let failure = refusal(refused);
            assert_eq!(failure.exit, Exit::Refused);
            assert!(failure.message.starts_with(&words) && failure.message.contains("; "), "{failure}");
            assert!(!failure.message.contains('\n'), "{failure}");
        }
    }
}

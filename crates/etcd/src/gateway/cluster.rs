//! Tracks whether this server has a leader, and handles etcd's status, member list and alarm requests.

use std::sync::atomic::Ordering;
use std::time::Duration;

use atomix::{MemberKind, Status};
use axum::response::Response;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use super::call::CallContext;
use super::forms::Form;
use super::local::Local;
use super::{Result, refusals};
use crate::wire::messages::{
    AlarmMember, AlarmRequest, AlarmResponse, Empty, Header, HeaderOnly, Member, MemberListResponse,
    StatusResponse,
};

/// The etcd release whose behavior the gateway implements. Clients parse this version to decide which
/// features to use.
const VERSION: &str = "3.5.30";
const CLUSTER_VERSION: &str = "3.5.0";
const ACTIVATE: i32 = 1;
const NOSPACE: i32 = 1;
/// After this many election timeouts without a leader, the gateway fails the calls that require one. etcd
/// waits for the same number.
const ELECTIONS: u32 = 3;
/// The minimum time that calls wait for a leader. If this server is hung or has stopped, calls wait no longer
/// than this, because electing a leader wouldn't help.
const MIN_WAIT: Duration = Duration::from_millis(1_500);

pub(super) struct Cluster {
    pub(super) statuses: watch::Receiver<Status>,
    /// The time when the server lost its leader or became stuck, or `None` while it is working and has a
    /// leader.
    leaderless: watch::Sender<Option<Instant>>,
    election_timeout: Duration,
}

impl Cluster {
    pub(super) fn new(statuses: watch::Receiver<Status>, election_timeout: Duration) -> Self {
        Cluster { statuses, leaderless: watch::Sender::new(Some(Instant::now())), election_timeout }
    }

    pub(super) fn header(&self, revision: i64) -> Header {
        let status = self.statuses.borrow();
        Header {
            cluster_id: status.cluster.map_or(0, |cluster| cluster.0 as u64),
            member_id: status.server.map_or(0, |server| server.0),
            revision,
            raft_term: status.term.0,
        }
    }

    /// Returns how long the server has been without a leader, or `None` if it has one.
    pub(super) fn leaderless_for(&self) -> Option<Duration> {
        self.leaderless.borrow().map(|since| since.elapsed())
    }

    /// Returns whether the server has been without a leader for so long that calls should stop waiting for
    /// one.
    pub(super) fn is_cut_off(&self) -> bool {
        self.leaderless_for().is_some_and(|time| time >= self.leader_timeout())
    }

    /// Returns how long calls wait for a leader.
    fn leader_timeout(&self) -> Duration {
        if is_stuck(&self.statuses.borrow()) {
            MIN_WAIT
        } else {
            MIN_WAIT.max(self.election_timeout * ELECTIONS)
        }
    }

    /// Waits until the server has a leader, and fails if that takes too long.
    ///
    /// Failing immediately would be harmful. The clients of a failed leader arrive during the election, and
    /// etcd's Go client permanently closes its watches if a server rejects them. A new call waits here before
    /// its handler runs, so a rejected write has no effect.
    pub(super) async fn require_leader(&self) -> Result<()> {
        let Some(since) = *self.leaderless.borrow() else { return Ok(()) };
        let mut leaderless = self.leaderless.subscribe();
        let elected = timeout_at(since + self.leader_timeout(), leaderless.wait_for(Option::is_none)).await;
        elected.map(drop).map_err(|_| refusals::no_leader())
    }

    /// Tracks changes to the server's status until the server stops.
    pub(super) async fn follow(&self, local: &Local) {
        let mut statuses = self.statuses.clone();
        let mut first_commit = None;
        loop {
            self.observe(&statuses.borrow_and_update(), &mut first_commit, local);
            if statuses.changed().await.is_err() {
                return;
            }
        }
    }

    /// `first_commit` is the commit index at the time when this server first learned it from a leader.
    fn observe(&self, status: &Status, first_commit: &mut Option<atomix::Index>, local: &Local) {
        let follows = status.leader.is_some() && !is_stuck(status);
        local.has_leader.store(follows, Ordering::Relaxed);
        if follows == self.leaderless.borrow().is_some() {
            self.leaderless.send_replace((!follows).then(Instant::now));
        }
        // A new leader learns the true commit index only when it commits an entry from its own term.
        let knows_commits = status.role != "leader" || status.commit_index == status.last_index;
        if follows && knows_commits && (status.is_serving() || status.full) {
            first_commit.get_or_insert(status.commit_index);
        }
        if first_commit.is_some_and(|commit| commit <= status.applied_index) {
            local.note_caught_up();
        }
    }
}

/// Returns whether the server is hung or no longer running. Such a server applies no entries, so its watches
/// would silently stop receiving events.
fn is_stuck(status: &Status) -> bool {
    status.disk_hangs() || status.resource_hangs() || ending(status).is_some()
}

/// Returns why the server no longer takes part in the cluster, worded like etcd's health check reasons.
/// Returns `None` if it still does.
pub(super) fn ending(status: &Status) -> Option<&'static str> {
    match &*status.role {
        "failed" => Some("DISK FAILED"),
        "removed" => Some("MEMBER REMOVED"),
        "stopped" => Some("SERVER STOPPED"),
        _ => None,
    }
}

fn is_learner(member: &atomix::Member) -> bool {
    !matches!(member.kind, MemberKind::Voter | MemberKind::Leaving)
}

pub(super) async fn status(call: CallContext, _: Empty) -> Result<StatusResponse> {
    let view = call.caller.current_view().await?;
    let status = call.shared.cluster.statuses.borrow().clone();
    let header = call.shared.cluster.header(view.revision);
    let no_leader = status.leader.is_none().then(|| refusals::no_leader().message().to_owned());
    let ended = ending(&status).map(|_| format!("atomix: {}", status.notice));
    let own = status.members.iter().find(|member| Some(member.id) == status.server);
    let no_space = view
        .check_quota(call.shared.quota())
        .err()
        .map(|_| format!("memberID:{} alarm:NOSPACE ", header.member_id));
    // The size is never zero in etcd, and `etcdctl endpoint status` divides by it.
    let db_size = view.bytes().max(1).cast_signed();
    Ok(StatusResponse {
        header: Some(header),
        version: VERSION.into(),
        db_size,
        db_size_in_use: db_size,
        leader: status.leader.map_or(0, |leader| leader.0),
        raft_index: status.commit_index.max(view.index()).0,
        raft_term: status.term.0,
        raft_applied_index: view.index().0,
        errors: no_leader.into_iter().chain(ended).chain(no_space).collect(),
        is_learner: own.is_some_and(is_learner),
    })
}

pub(super) async fn members(call: CallContext, _: Empty) -> Result<MemberListResponse> {
    let view = call.caller.current_view().await?;
    let member = |member: &atomix::Member| Member {
        id: member.id.0,
        name: format!("atomix-{}", member.id.0),
        peer_urls: vec![format!("atomix://{}", member.peer_address)],
        client_urls: view.gateways.get(&member.id.0).cloned().into_iter().collect(),
        is_learner: is_learner(member),
    };
    let members = call.shared.cluster.statuses.borrow().members.iter().map(member).collect();
    Ok(MemberListResponse { header: call.header(0), members })
}

/// Handles an alarm request. The only alarm is `NOSPACE`, which is listed while the store exceeds its quota.
///
/// The alarm clears automatically, so a request to disarm it does nothing.
pub(super) async fn alarms(call: CallContext, request: AlarmRequest) -> Result<AlarmResponse> {
    if request.action == ACTIVATE {
        return Err(refusals::own(
            Code::Unimplemented,
            "alarms can't be raised manually; to make the server reject puts, lower `--etcd-quota` instead",
        ));
    }
    let view = call.caller.latest().await?;
    let header = call.shared.cluster.header(view.revision);
    let is_listed = request.action == 0 && view.check_quota(call.shared.quota()).is_err();
    let alarm = is_listed.then_some(AlarmMember { member_id: header.member_id, alarm: NOSPACE });
    Ok(AlarmResponse { header: Some(header), alarms: alarm.into_iter().collect() })
}

/// Responds with only a header. This handles `Defragment`, because the store never needs defragmenting.
pub(super) async fn nothing(call: CallContext, _: Empty) -> Result<HeaderOnly> {
    Ok(HeaderOnly { header: call.header(call.caller.current_view().await?.revision) })
}

pub(super) fn version() -> Response {
    Form::Json.respond(json!({ "etcdserver": VERSION, "etcdcluster": CLUSTER_VERSION }).to_string().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn calls_wait_for_three_election_timeouts_unless_no_election_can_help() {
        for (role, election_timeout, expected) in [
            ("follower", 60, 1_500),
            ("follower", 600, 1_800),
            ("candidate", 60_000, 180_000),
            ("failed", 60_000, 1_500),
        ] {
            let (_server, statuses) = watch::channel(Status { role: role.into(), ..Status::default() });
            let cluster = Cluster::new(statuses, Duration::from_millis(election_timeout));
            let expected = Duration::from_millis(expected);
            tokio::time::sleep(expected - Duration::from_millis(1)).await;
            assert!(!cluster.is_cut_off());
            assert!(cluster.require_leader().await.is_err() && cluster.is_cut_off());
            assert_eq!(cluster.leaderless_for(), Some(expected));
        }
    }
}

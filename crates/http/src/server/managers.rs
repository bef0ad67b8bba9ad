//! Restricts routes outside the API, such as `/metrics`, to callers with the `manage` permission at `/`.
//!
//! Operators need metrics most when the cluster has no leader, so the check doesn't use a session. It asks
//! individual servers for their setup, which requires that permission.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use atomix::{Address, Error, MemberKind, Status, StatusLink, Transport};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;

use crate::callers::Caller;
use crate::problem::{Code, Problem, Result};

/// How long to wait for one server's decision.
const DECISION_TIMEOUT: Duration = Duration::from_secs(2);

/// The highest applied index that an up-to-date server has reported, or 0 if none has yet.
pub(super) type KnownIndex = Arc<AtomicU64>;

pub(super) async fn admit(
    State(known): State<KnownIndex>,
    caller: Caller,
    request: Request,
    next: Next,
) -> Result<Response> {
    let transport = &*caller.transport();
    let servers = caller.shared.reception.servers();
    let first = first_approval(transport, &servers).await?;
    // A server that isn't up to date may have no ACL rules yet. It then approves everyone, so ask the voters.
    let mut approvals = Vec::new();
    if !is_current(&first) {
        let voters = first.members.iter().filter(|member| member.kind == MemberKind::Voter);
        for decision in join_all(voters.map(|voter| ask(transport, &voter.client_address))).await {
            approvals.extend(decision?);
        }
    }
    approvals.push(first);
    if !approvals.iter().any(|status| is_trusted(status, &known)) {
        let detail = "no server with up-to-date ACL rules could confirm that you have the `manage` \
                      permission at /: use the `admin` address until the cluster has a leader";
        return Err(Problem::new(Code::Unavailable, detail));
    }
    Ok(next.run(request).await)
}

/// Returns whether a server has the latest ACL rules. A reserve member has none.
fn is_current(status: &Status) -> bool {
    let is_reserve = |id| status.members.iter().any(|it| it.id == id && it.kind == MemberKind::Reserve);
    Status { full: false, ..status.clone() }.is_serving() && !status.server.is_none_or(is_reserve)
}

/// Returns whether a server's approval counts, and updates `known`.
///
/// A server that lost its leader still has the rules that it had before, so scrapes continue during an outage.
/// One that restarted without a leader only has its snapshot, which may be older than the first rule.
fn is_trusted(status: &Status, known: &AtomicU64) -> bool {
    let applied = status.applied_index.0;
    if is_current(status) {
        known.fetch_max(applied, Ordering::Relaxed);
        return true;
    }
    (1..=applied).contains(&known.load(Ordering::Relaxed))
}

/// Returns the status of the first server that approves the caller, unless one denies the caller before that.
async fn first_approval(transport: &dyn Transport, servers: &[Address]) -> Result<Status> {
    let mut decisions = FuturesUnordered::from_iter(servers.iter().map(|server| ask(transport, server)));
    while let Some(decision) = decisions.next().await {
        if let Some(status) = decision? {
            return Ok(status);
        }
    }
    // A server without a leader closes the connection instead of denying the caller, because its rules may be
    // out of date.
    Err(Problem::new(Code::Unavailable, "no server could confirm that you have the `manage` permission at /"))
}

/// Returns the server's status if it approves the caller, and `None` if it doesn't decide.
async fn ask(transport: &dyn Transport, server: &Address) -> Result<Option<Status>> {
    let asking = async {
        let mut link = StatusLink::open(transport, server).await?;
        let status = link.status().await?;
        link.setup().await?;
        Ok::<_, Error>(status)
    };
    match timeout(DECISION_TIMEOUT, asking).await {
        Ok(Ok(status)) => Ok(Some(status)),
        Ok(Err(denial @ Error::Denied(_))) => Err(match Problem::from(denial) {
            Problem { code: Code::Forbidden, .. } => {
                Problem::new(Code::Forbidden, "this route requires the `manage` permission at /")
            }
            problem => problem,
        }),
        Ok(Err(_)) | Err(_) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use atomix::{Index, ServerId};

    use super::*;

    #[test]
    fn a_leaderless_server_is_trusted_only_with_rules_that_were_seen_to_be_current() {
        let server = Some(ServerId(1));
        let leaderless = |index| Status { server, applied_index: Index(index), ..Status::default() };
        let known = AtomicU64::new(0);
        assert!(!is_trusted(&leaderless(0), &known) && !is_trusted(&leaderless(7), &known));
        assert!(is_trusted(&Status { leader: server, full: true, ..leaderless(7) }, &known));
        assert!(is_trusted(&leaderless(7), &known) && !is_trusted(&leaderless(6), &known));
    }
}

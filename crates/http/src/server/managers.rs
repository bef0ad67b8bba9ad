//! Restricts routes outside the API, such as `/metrics`, to callers with the `manage` permission at `/`.
//!
//! Operators need metrics most when the cluster has no leader, so the check doesn't use a session. It asks
//! individual servers for their setup, which requires that permission.

use std::time::Duration;

use atomix::{Address, Error, MemberKind, Status, StatusLink, Transport};
use axum::extract::Request;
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

pub(super) async fn admit(caller: Caller, request: Request, next: Next) -> Result<Response> {
    let transport = &*caller.transport();
    let servers = caller.shared.reception.servers();
    let status = first_approval(transport, &servers).await?;
    // A reserve member has no ACL rules, and a server that is catching up may not have them yet. Such a server
    // approves everyone, so let the voters object.
    let is_reserve = |id| status.members.iter().any(|it| it.id == id && it.kind == MemberKind::Reserve);
    if !status.is_serving() || status.server.is_none_or(is_reserve) {
        let voters = status.members.iter().filter(|member| member.kind == MemberKind::Voter);
        for decision in join_all(voters.map(|voter| ask(transport, &voter.client_address))).await {
            decision?;
        }
    }
    Ok(next.run(request).await)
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

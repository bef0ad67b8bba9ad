//! Checks a caller's credentials by asking the servers for their status, which any permission allows.
//!
//! This must work without a leader, so that operators can see what is wrong. However, a server that doesn't
//! have the ACL rules accepts every client without a token. That is true of a reserve member that can't reach
//! a voter, and of a server that was down when the first rule was added, so their acceptance alone isn't
//! enough.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use atomix::guests::Guest;
use atomix::{Address, Denial, Error, MemberKind, Status, Transport, cluster_status_over, with_relays};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};

use crate::problem::{Code, Problem, Reason};

/// How long to wait for a server to accept or reject a caller's credentials.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long the other servers have to object after a server that may be behind has accepted a caller.
const OBJECTION_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) enum Verdict {
    Accepted,
    Rejected(Problem),
    /// No server that could check the credentials responded.
    Unanswered(Problem),
}

pub(super) async fn check(guest: &Guest, transport: &Arc<dyn Transport>, servers: Vec<Address>) -> Verdict {
    // Only a server that has the ACL can recognize a token.
    let has_token = matches!(guest, Guest::Token(_));
    let mut answers: FuturesUnordered<_> =
        servers.iter().map(|server| cluster_status_over(transport.clone(), server.clone())).collect();
    let mut asked = BTreeSet::from_iter(servers.iter().cloned());
    let tried = servers.iter().map(ToString::to_string).collect();
    let mut failure = Error::Unreachable { tried, reason: "no voter responded".into() };
    let (mut is_accepted, mut is_doubted) = (false, false);
    let mut deadline = Instant::now() + TIMEOUT;
    while let Ok(Some(answer)) = timeout_at(deadline, answers.next()).await {
        match answer {
            Ok(status) if !has_token && is_reserve(&status) => {
                let voters = status.members.into_iter().filter(|member| member.kind == MemberKind::Voter);
                let unasked = voters.map(|voter| voter.client_address).filter(|it| asked.insert(it.clone()));
                let relayed = with_relays(transport.clone(), &servers);
                answers.extend(unasked.map(|voter| cluster_status_over(relayed.clone(), voter)));
            }
            Ok(status) if has_token || status.is_serving() => return Verdict::Accepted,
            // A server that hasn't joined yet only reveals its own status, but it says nothing about the ACL.
            Ok(status) if status.members.is_empty() => is_accepted = true,
            Ok(_) => {
                is_accepted = true;
                deadline = deadline.min(Instant::now() + OBJECTION_TIMEOUT);
            }
            Err(denial @ Error::Denied(_)) => return Verdict::Rejected(denial.into()),
            Err(Error::Unreachable { reason, .. }) if reason.contains(Denial::UNCONFIRMED) => {
                is_doubted = true
            }
            Err(error) => failure = error,
        }
    }
    match (is_doubted, is_accepted) {
        (true, _) => Verdict::Rejected(unconfirmed(guest)),
        (false, true) => Verdict::Accepted,
        (false, false) => Verdict::Unanswered(failure.into()),
    }
}

fn is_reserve(status: &Status) -> bool {
    status.members.iter().any(|member| Some(member.id) == status.server && member.kind == MemberKind::Reserve)
}

/// Returns the problem for credentials that were only rejected by servers whose ACL may be outdated. It isn't
/// a denial, because the caller may succeed once there is a leader.
fn unconfirmed(guest: &Guest) -> Problem {
    let detail = match guest {
        Guest::Token(_) => {
            "the cluster can't check tokens yet, because its servers have no leader. They only accept the \
             tokens that they already have, so check that you sent the right one, and retry shortly"
        }
        _ => {
            "the servers can't confirm your permissions while they have no leader: use an access token, or \
             retry shortly"
        }
    };
    Problem::new(Code::Unavailable, detail).because(Reason::CredentialsUnconfirmed)
}

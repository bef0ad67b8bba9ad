//! Builds the errors for requests that involve a session or something that it holds.

use std::time::Duration;

use atomix::NotDone;

use super::rejection::Rejection;
use crate::json::milliseconds;
use crate::problem::{Code, Problem, Reason};

pub(super) fn gone() -> Problem {
    Problem::new(
        Code::SessionEnded,
        "the session was closed, wasn't renewed in time, or was ended by the cluster; stop using the \
         session's locks and tasks, and open a new session",
    )
}

pub(super) fn foreign() -> Problem {
    Problem::new(
        Code::Forbidden,
        "this session belongs to another client: authenticate as the client that opened the session (while \
         an upgrade is unfinished, you may have to use the same token or certificate that opened it)",
    )
}

pub(super) fn unconfirmed() -> Problem {
    let detail = "the session couldn't be confirmed with the cluster's leader. Retry the request; if \
        `valid_for_ms` runs out first, stop using everything the session holds";
    Problem::new(Code::Unavailable, detail)
}

pub(super) fn waiting_period(left: Duration) -> Problem {
    let seconds_left = milliseconds(left).div_ceil(1_000).max(1).try_into().unwrap_or(u32::MAX);
    let problem = Problem::new(Code::Unavailable, NotDone::WaitingPeriod { seconds_left });
    Problem { retry_after: Some(left), ..problem.because(Reason::WaitingPeriod) }
}

pub(super) fn too_many_sessions(max: usize) -> Problem {
    Problem::new(
        Code::Limit,
        format!("this server has reached its limit of {max} sessions: close one, or use another server"),
    )
}

pub(super) fn too_many_own_sessions(share: usize, max: usize) -> Problem {
    let detail = format!(
        "you have reached the limit of {share} sessions per token, certificate or anonymous application \
         (this server allows {max} in total). Retry later or use another server. To check for sessions \
         left behind by a crashed process, run `atomix session list`"
    );
    Problem::new(Code::Limit, detail)
}

pub(super) fn too_many_grants(max: usize) -> Problem {
    Problem::new(
        Code::Limit,
        format!(
            "this session has reached its limit of {max} held or requested grants (such as locks and \
             tasks): release one first"
        ),
    )
}

pub(super) fn other_terms(path: &str) -> Problem {
    Problem::new(
        Code::Refused,
        // The Python package of 0.2.0 matches on "other parameters", so never reword it.
        format!(
            "this session already requested {path} with other parameters: release it before requesting \
             it again"
        ),
    )
    .because(Reason::OtherParameters)
}

pub(super) fn key_used() -> Problem {
    Problem::new(
        Code::Refused,
        // The Python package of 0.2.0 matches on "Idempotency-Key", so never reword it.
        "this `Idempotency-Key` was used for an earlier request whose item or task is no longer held: send \
         a new key to take the next item or task",
    )
    .because(Reason::KeyUsed)
}

pub(super) fn no_such_grant(number: u64, path: &str) -> Problem {
    Problem::new(
        Code::NotFound,
        format!(
            "this session has no grant {number} at {path}: use the `grant` number that was returned when \
             you acquired it"
        ),
    )
}

pub(super) fn lost(number: u64) -> Problem {
    Problem::new(
        Code::Lost,
        format!(
            "grant {number} was lost, and another client may hold it now: stop any work that depends on it"
        ),
    )
}

pub(super) fn reported_before(number: u64, ending: &str) -> Problem {
    Problem::new(Code::Refused, format!("grant {number} was already reported as {ending}"))
}

pub(super) fn forgotten(number: u64) -> Rejection {
    Rejection::in_doubt(Problem::new(
        Code::Lost,
        format!("grant {number} ended so long ago that its outcome is no longer known"),
    ))
}

/// Rejects a release that has an outdated grant number. A later `PUT` acquired the grant again under the
/// number `newest`.
pub(super) fn renumbered(newest: u64, path: &str) -> Problem {
    let detail = format!(
        "the session still holds {path}, because a later `PUT` reacquired it with a new grant number. If \
         nothing depends on the new grant, release it with `?grant={newest}`"
    );
    Problem { grant: Some(newest), ..Problem::new(Code::Refused, detail) }
}

/// Rejects a request to stop waiting for a lock or other grant, because the session has already acquired it.
pub(super) fn held(number: u64, path: &str) -> Problem {
    let detail = format!("this session holds {path}: to release it, add `?grant={number}`");
    Problem { grant: Some(number), ..Problem::new(Code::Refused, detail) }
}

/// Rejects a request for a lock, permits or a leadership, because another request in the same session holds
/// it with the number `grant`, or is waiting for it.
pub(super) fn already_held(grant: Option<u64>, path: &str) -> Problem {
    let state = if grant.is_some() { "holds" } else { "waits for" };
    let detail = format!(
        "this session already {state} {path} because of another request. To wait for your turn, use a \
         separate session. To retry a request, send the same `Idempotency-Key` with each attempt"
    );
    Problem { grant, ..Problem::new(Code::AlreadyHeld, detail) }
}

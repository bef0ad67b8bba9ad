//! The problems of sessions and their grants. Both kinds of sessions report them alike.

use std::fmt::Display;

use super::rejection::Rejection;
use crate::problem::{Code, Problem};

pub(super) fn ended(cause: impl Display) -> Problem {
    Problem::new(Code::SessionEnded, format!("{cause}; stop using its grants, and open a new session"))
}

pub(super) fn gone() -> Problem {
    ended("the session was closed, was not renewed in time, or the cluster has ended it")
}

pub(super) fn foreign() -> Problem {
    Problem::new(
        Code::Forbidden,
        "this session belongs to another client: send a token or certificate of the client that has opened it; \
        until an upgrade to 0.1.4 is final, send the same one",
    )
}

pub(super) fn unconfirmed() -> Problem {
    let detail = "no leader confirms the session: retry, and use grants only within their validity";
    Problem::new(Code::Unavailable, detail)
}

pub(super) fn too_many_sessions(max: usize) -> Problem {
    Problem::new(Code::Limit, format!("this server has {max} sessions: close one, or use another"))
}

pub(super) fn too_many_own_sessions(share: usize, max: usize) -> Problem {
    let detail = format!(
        "one token, certificate or anonymous program may have {share} of this server's {max} sessions: \
        retry, or use another server; `atomix session list` finds those that a crashed program has left"
    );
    Problem::new(Code::Limit, detail)
}

pub(super) fn too_many_grants(max: usize) -> Problem {
    Problem::new(Code::Limit, format!("a session may hold and await {max} grants: release one"))
}

pub(super) fn other_terms(path: &str) -> Problem {
    Problem::new(
        Code::Refused,
        // Released Python clients match on "other parameters", so never reword it.
        format!("this session has asked for {path} with other parameters: release that"),
    )
}

pub(super) fn key_used() -> Problem {
    Problem::new(
        Code::Refused,
        // Released Python clients match on "Idempotency-Key", so never reword it.
        "the take with this `Idempotency-Key` has ended: send a new key for the next one",
    )
}

pub(super) fn no_such_grant(number: u64, path: &str) -> Problem {
    Problem::new(Code::NotFound, format!("this session got no such grant {number} at {path}"))
}

pub(super) fn lost(number: u64) -> Problem {
    Problem::new(Code::Lost, format!("grant {number} is lost: another client may have got it"))
}

pub(super) fn reported_before(number: u64, ending: &str) -> Problem {
    Problem::new(Code::Refused, format!("grant {number} was reported as {ending} before"))
}

pub(super) fn forgotten(number: u64) -> Rejection {
    Rejection::in_doubt(Problem::new(
        Code::Lost,
        format!("grant {number} has ended too long ago to tell how"),
    ))
}

/// Refuses a release with a number that a later `PUT` has replaced.
pub(super) fn renumbered(newest: u64, path: &str) -> Rejection {
    let detail = format!(
        "a later `PUT` has got {path} again, so the session still holds it: \
        if no work relies on that answer, send `?grant={newest}`"
    );
    Rejection::still_held(newest, detail)
}

/// Refuses to end a wait that has got its grant.
pub(super) fn held(number: u64, path: &str) -> Rejection {
    Rejection::still_held(
        number,
        format!("this session holds {path}: to give it back, add `?grant={number}`"),
    )
}

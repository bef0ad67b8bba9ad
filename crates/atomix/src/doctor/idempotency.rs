//! The finding about the space for the idempotency records of HTTP writes.

use super::evidence::Evidence;
use super::resources::NEAR_QUOTA;
use super::{Finding, Severity, Subject};

const REMEDY: &str = "upgrade the Python package, which then numbers its writes; other HTTP callers should \
    send keys of the form `atomix-numbered:ID:NUMBER:RANDOM`, as the HTTP reference describes";

pub(super) fn examine(evidence: &Evidence) -> Option<Finding> {
    let usage = evidence.record_usage.filter(|usage| usage.percent >= NEAR_QUOTA)?;
    let mut names = evidence.sessions.iter().filter_map(|session| session.client.name.as_deref());
    let client = match names.find(|name| usage.is_of(Some(name))) {
        Some(name) => format!("the client {name}"),
        None if usage.is_of(None) => "callers without credentials".into(),
        None => "a client that has no session".into(),
    };
    let (severity, effect) = match (usage.can_make_space, usage.percent >= 100) {
        (true, _) => (Severity::Warning, "at the limit, the cluster drops the oldest large responses"),
        (false, false) => (Severity::Warning, "at the limit, writes with new keys are rejected"),
        (false, true) => (Severity::Critical, "writes with new keys are rejected"),
    };
    let percent = usage.percent.min(100);
    let problem = format!("the idempotency records of {client} use {percent} % of their space; {effect}");
    Some(Finding::new(severity, Subject::IdempotencyRecords, &problem, REMEDY))
}

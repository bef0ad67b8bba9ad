//! Findings about slow or hung calls into a resource's code.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use atomix_protocol::slow_call::SlowCall;
use atomix_protocol::status::Status;

use super::evidence::Evidence;
use super::resources::add_first;
use super::words::time;
use super::{Finding, Severity, Subject};

/// How long the doctor keeps reporting a slow call after the call returned.
const FINDING_LIFETIME: Duration = Duration::from_secs(3_600);

pub(super) fn examine(evidence: &Evidence, findings: &mut Vec<Finding>) {
    let mut calls = Vec::new();
    for (server, status) in evidence.members() {
        let own = server.setup.iter().flat_map(|setup| &setup.slow_calls);
        calls.extend(own.filter(|call| call.age < Some(FINDING_LIFETIME)).map(|call| (status, call)));
    }
    // Several servers may report the same slow command, because they all apply the same log. Sort the most
    // useful report first and drop the duplicates. Prefer a report that identifies the client. While a
    // command is still running, only the leader knows who sent it.
    calls.sort_by_key(|(status, call)| {
        (!hangs(status, call), call.age.is_some(), call.client.is_empty(), Reverse(call.duration))
    });
    let mut named = BTreeSet::new();
    calls.retain(|(status, call)| {
        named.insert((&call.path, &call.operation, hangs(status, call).then_some(status.server)))
    });
    add_first(calls.into_iter().map(|(status, call)| finding(status, call)), findings);
}

fn hangs(status: &Status, call: &SlowCall) -> bool {
    call.age.is_none() && status.resource_hangs()
}

fn finding(status: &Status, call: &SlowCall) -> Finding {
    let SlowCall { path, operation, session, client, duration, age } = call;
    let of = if path.is_empty() { String::new() } else { format!(" of {path}") };
    let from = match session {
        Some(session) if client.is_empty() => format!(", from session {session},"),
        Some(session) => format!(", from session {session} of {client},"),
        None => String::new(),
    };
    let (subject, server, duration) =
        (format!("{operation}{of}{from}"), &status.client_address, time(*duration));
    if hangs(status, call) {
        return Finding::new(
            Severity::Critical,
            Subject::HungResource,
            &format!("{subject} has been stuck for {duration} on {server}"),
            "that server can't serve clients until the call returns; fix the resource's code and restart \
             the server, or raise `resource_timeout` if the call is merely slow",
        );
    }
    let problem = match age {
        Some(age) => format!("{subject} took {duration} on {server}, {} ago", time(*age)),
        None => format!("{subject} has been running for {duration} on {server}"),
    };
    let remedy = "a slow call delays all other requests, so split its work into several commands, or compute \
        the result in a client";
    Finding::new(Severity::Warning, Subject::SlowCall, &problem, remedy)
}

//! Findings about clients: those that send much, those that keep failing, and those that wait for long.

use std::cmp::Reverse;

use atomix_session::FAILING;

use super::evidence::Evidence;
use super::resources::add_first;
use super::words::{argument, count, time};
use super::{Finding, ServerReport, Severity, Subject, Thresholds};
use crate::Limit;
use crate::overview::{Participant, Role, SessionSummary};

/// The kinds whose grants `atomix revoke` takes away.
const REVOCABLE: [&str; 2] = ["lock", "semaphore"];

pub(super) fn examine(evidence: &Evidence, thresholds: &Thresholds, findings: &mut Vec<Finding>) {
    findings.extend(Limit::ALL.iter().filter_map(|limit| refusals(evidence, *limit)));

    let most = thresholds.requests_per_second.map_or(f64::INFINITY, |most| most as f64);
    let busy = evidence.sessions.iter().filter(|session| session.requests_per_second >= most).map(|busy| {
        let id = busy.client.session;
        let remedy =
            format!("`atomix session show {id}` shows what it uses, and `atomix session end {id}` ends it");
        Finding::new(Severity::Warning, Subject::BusyClient, &rate(busy), &remedy)
    });
    add_first(busy, findings);
    add_first(evidence.participants.iter().filter_map(sick_instance), findings);

    let long = longest_waits(evidence).into_iter().filter(|waiter| waiter.duration.time >= thresholds.wait);
    add_first(long.map(|waiter| long_wait(evidence, waiter)), findings);
}

fn sick_instance(participant: &Participant) -> Option<Finding> {
    let trouble = participant.detail.strip_prefix(FAILING)?;
    let Participant { client, path, .. } = participant;
    let errors = match &*participant.kind {
        "queue" => format!("`atomix tasks list {}` shows the errors", argument(path)),
        "shards" => format!("`atomix shards status {}` shows the members", argument(path)),
        _ => return None,
    };
    let problem = format!("session {} of {client} keeps failing at {path}: {trouble}", client.session);
    let remedy = format!("read the log of that instance, and repair or stop it; {errors}");
    Some(Finding::new(Severity::Warning, Subject::SickInstance, &problem, &remedy))
}

fn rate(session: &SessionSummary) -> String {
    let client = &session.client;
    format!(
        "session {} of {client} sends {:.0} requests per second",
        client.session, session.requests_per_second
    )
}

/// Returns a finding if a server refuses requests for a limit right now.
fn refusals(evidence: &Evidence, limit: Limit) -> Option<Finding> {
    // The quota is no limit of one client, and has its own finding.
    if limit == Limit::StateBytes {
        return None;
    }
    let counter = format!("{}_refusals_total", limit.name().replace('-', "_"));
    let refuses = |server: &&ServerReport| {
        let later = evidence.later_gauges.get(&server.address).and_then(|gauges| gauges.get(&counter));
        later.zip(server.gauge(&counter)).is_some_and(|(later, earlier)| *later > earlier)
    };
    let address = &evidence.members().map(|(server, _)| server).find(refuses)?.address;
    let mut problem = format!("{address} refuses requests at the limit `{limit}`");
    let is_about_load = matches!(limit, Limit::LogRate | Limit::BytesInFlight);
    if let Some(busiest) = evidence.sessions.first().filter(|_| is_about_load) {
        problem += &format!("; the busiest {}", rate(busiest));
    }
    let remedy = format!(
        "find the clients in that server's log and with `atomix session list --sort rate`; correct them, or raise `{limit}`"
    );
    Some(Finding::new(Severity::Warning, Subject::BusyClient, &problem, &remedy))
}

/// Returns whether a participant waits for something that should come. A standby and an idle worker do not.
fn is_waiting(participant: &&Participant) -> bool {
    let is_standby = participant.kind == "election"
        || (participant.kind == "shards" && participant.detail.starts_with("the name"));
    let is_idle_worker = participant.kind == "queue" && !participant.detail.starts_with("the outcome");
    participant.role == Role::Waiter
        && !is_standby
        && !is_idle_worker
        && !participant.detail.starts_with(FAILING)
}

/// Returns the longest waiter of each resource, the longest first.
pub(super) fn longest_waits(evidence: &Evidence) -> Vec<&Participant> {
    let resources = evidence.participants.chunk_by(|one, next| one.path == next.path);
    let longest = resources
        .filter_map(|all| all.iter().filter(is_waiting).min_by_key(|one| Reverse(one.duration.time)));
    let mut longest: Vec<&Participant> = longest.collect();
    longest.sort_by_key(|waiter| Reverse(waiter.duration.time));
    longest
}

fn long_wait(evidence: &Evidence, waiter: &Participant) -> Finding {
    let at_resource = evidence.participants.iter().filter(|participant| participant.path == waiter.path);
    let waiters = count(at_resource.clone().filter(is_waiting).count() as u64, "waiter");
    let holders = at_resource.filter(|participant| participant.role == Role::Holder);
    let path = argument(&waiter.path);
    let mut problem = format!("{} has {waiters}, for up to {}", waiter.path, time(waiter.duration.time));
    let remedy = if waiter.kind == "queue" {
        format!("`atomix tasks list {path}` shows the tasks; start workers, or find the one that hangs")
    } else if waiter.kind == "shards" {
        // The holders of other shards are not the cause.
        format!("`atomix shards status {path}` shows members that hang, and names that two processes use")
    } else if let Some(holder) = holders.max_by_key(|holder| holder.duration.time) {
        let id = holder.client.session;
        problem +=
            &format!("; session {id} of {} has held it for {}", holder.client, time(holder.duration.time));
        // With the token, a command that comes late can't hit a later grant.
        match (REVOCABLE.contains(&&*holder.kind), holder.token) {
            (true, Some(token)) => format!("if the holder hangs, run `atomix revoke {path} --token {token}`"),
            (true, None) => format!("if the holder hangs, run `atomix revoke {path} --session {id}`"),
            (false, _) => format!("if the holder hangs, run `atomix session end {id}`"),
        }
    } else {
        format!("`atomix holders {path}` shows the clients that wait; find the programs that are missing")
    };
    Finding::new(Severity::Warning, Subject::LongWait, &problem, &remedy)
}

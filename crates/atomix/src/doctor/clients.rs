//! Findings about clients that send many requests, keep failing, or have been waiting for a long time.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use atomix_protocol::load::{BusyClient, key_of};
use atomix_session::FAILING;

use super::evidence::Evidence;
use super::resources::add_first;
use super::words::{argument, count, time};
use super::{Finding, ServerReport, Severity, Subject, Thresholds};
use crate::Limit;
use crate::overview::{Participant, Role, SessionSummary};

/// The resource types for which the doctor suggests `atomix revoke` when a holder is stuck.
const REVOCABLE: [&str; 2] = ["lock", "semaphore"];

pub(super) fn examine(evidence: &Evidence, thresholds: &Thresholds, findings: &mut Vec<Finding>) {
    findings.extend(Limit::ALL.iter().filter_map(|limit| refusals(evidence, *limit)));

    let max = thresholds.requests_per_second.map_or(f64::INFINITY, |max| max as f64);
    let sessions = evidence.sessions.iter().filter(|session| session.requests_per_second >= max);
    let named = BTreeSet::from_iter(sessions.clone().map(|session| key_of(&session.client)));
    let mut clients = evidence.load().clients;
    clients.retain(|busy| busy.requests_per_second as f64 >= max && !named.contains(&key_of(&busy.client)));
    let clients = clients.iter().map(|busy| {
        let mut remedy = String::from(
            "fix or stop that application; to throttle its writes, lower `max-client-log-bytes-per-second` \
             and reload the servers' settings",
        );
        if let Some(open) = evidence.sessions.iter().find(|open| key_of(&open.client) == key_of(&busy.client))
        {
            remedy += &format!("; `atomix session show {}` shows its busiest session", open.client.session);
        }
        Finding::new(Severity::Warning, Subject::BusyClient, &rate_of_client(busy), &remedy)
    });
    let sessions = sessions.map(|busy| {
        let id = busy.client.session;
        // An HTTP process would lose its locks with its session, but could keep sending requests.
        let stop = match crate::overview::attribution::process_of(busy) {
            Some(_) => "fix or stop that application".into(),
            None => format!("stop it with `atomix session end {id}`"),
        };
        let remedy =
            format!("run `atomix session show {id}` to see what it is using; if it is misbehaving, {stop}");
        Finding::new(Severity::Warning, Subject::BusyClient, &rate(busy), &remedy)
    });
    add_first(sessions.chain(clients), findings);
    add_first(evidence.participants.iter().filter_map(unhealthy_instance), findings);

    let long = longest_waits(evidence).into_iter().filter(|waiter| waiter.duration.time >= thresholds.wait);
    add_first(long.map(|waiter| long_wait(evidence, waiter)), findings);
    let long = evidence.participants.iter().filter(|waiter| waiter.duration.time >= thresholds.wait);
    add_first(long.clone().filter_map(waiting_last_attempt), findings);
    add_first(long.filter_map(unreadable_task), findings);
}

fn unreadable_task(waiter: &Participant) -> Option<Finding> {
    let Participant { path, detail, .. } = waiter;
    if waiter.kind != "queue" || !detail.starts_with("a worker that can decode") {
        return None;
    }
    let problem = format!("{path} has been waiting {} for {detail}", time(waiter.duration.time));
    let remedy = format!(
        "run `atomix tasks list {0} --state unreadable` to see why; then deploy a worker that can decode \
         the task, for example by giving a new field a default, or remove the task with `atomix tasks \
         cancel {0} ID`",
        argument(path)
    );
    Some(Finding::new(Severity::Warning, Subject::LongWait, &problem, &remedy))
}

fn waiting_last_attempt(waiter: &Participant) -> Option<Finding> {
    let Participant { path, detail, .. } = waiter;
    if waiter.kind != "queue" || !detail.starts_with("another worker") {
        return None;
    }
    let problem = format!("{path} has been waiting {} for {detail}", time(waiter.duration.time));
    let remedy = format!(
        "run `atomix tasks list {0}` to see why the waiting worker's tasks fail, and `atomix holders {0}` \
         to see what the other worker is running; if that worker is stuck, stop it and set a time limit on \
         the queue",
        argument(path)
    );
    Some(Finding::new(Severity::Warning, Subject::LongWait, &problem, &remedy))
}

fn unhealthy_instance(participant: &Participant) -> Option<Finding> {
    let trouble = participant.detail.strip_prefix(FAILING)?;
    let Participant { client, path, .. } = participant;
    if participant.kind == "shards" && trouble.starts_with("shard ") {
        let remedy = format!(
            "fix that shard's data or its handler; `atomix holders {}` shows which member owns the shard, \
             and that member's log has the details",
            argument(path)
        );
        return Some(Finding::new(
            Severity::Warning,
            Subject::SickInstance,
            &format!("at {path}, {trouble}"),
            &remedy,
        ));
    }
    let errors = match &*participant.kind {
        "queue" => format!("`atomix tasks list {}` shows the errors", argument(path)),
        "shards" => format!("`atomix shards status {}` shows the members", argument(path)),
        _ => return None,
    };
    let problem = format!("session {} of {client} keeps failing at {path}: {trouble}", client.session);
    let remedy = format!("check that instance's log, then fix or stop the instance; {errors}");
    Some(Finding::new(Severity::Warning, Subject::SickInstance, &problem, &remedy))
}

fn rate(session: &SessionSummary) -> String {
    let client = &session.client;
    format!(
        "session {} of {client} is sending {:.0} requests per second",
        client.session, session.requests_per_second
    )
}

fn rate_of_client(BusyClient { client, requests_per_second, .. }: &BusyClient) -> String {
    format!("client {client} is sending {requests_per_second} requests per second across all its sessions")
}

/// Returns a finding if a server is currently rejecting requests because of `limit`. The doctor detects this
/// by reading the server's rejection counter twice and checking whether it increased.
fn refusals(evidence: &Evidence, limit: Limit) -> Option<Finding> {
    // Skip quotas. They aren't per-client limits, and the doctor reports them separately.
    if limit.is_quota() {
        return None;
    }
    let counter = format!("{}_refusals_total", limit.name().replace('-', "_"));
    let refuses = |server: &&ServerReport| {
        let later = evidence.later_gauges.get(&server.address).and_then(|gauges| gauges.get(&counter));
        later.zip(server.gauge(&counter)).is_some_and(|(later, earlier)| *later > earlier)
    };
    let address = &evidence.members().map(|(server, _)| server).find(refuses)?.address;
    let mut problem = format!("{address} is rejecting requests that exceed the limit `{limit}`");
    let is_about_load = matches!(limit, Limit::LogRate | Limit::BytesInFlight);
    // Fall back to the busiest session, if the leader didn't report per-client rates.
    let busiest =
        evidence.load().clients.first().map(rate_of_client).or_else(|| evidence.sessions.first().map(rate));
    if let Some(busiest) = busiest.filter(|_| is_about_load) {
        problem += &format!("; the busiest {busiest}");
    }
    let remedy = format!(
        "find the responsible clients in that server's log or with `atomix session list --sort rate`, then \
         fix them or raise `{limit}`"
    );
    Some(Finding::new(Severity::Warning, Subject::BusyClient, &problem, &remedy))
}

/// Returns `true` if the participant is waiting for something that normally doesn't take long, such as a
/// lock.
///
/// This excludes election candidates, standby shard processes and idle workers, for which long waits are
/// normal. It also excludes entries that only report a failure.
fn is_waiting(participant: &&Participant) -> bool {
    let is_standby = participant.kind == "election"
        || (participant.kind == "shards" && participant.detail.starts_with("the name"));
    let is_idle_worker = participant.kind == "queue" && !participant.detail.starts_with("the outcome");
    participant.role == Role::Waiter
        && !is_standby
        && !is_idle_worker
        && !participant.detail.starts_with(FAILING)
}

/// Returns the longest-waiting participant of each resource, sorted with the longest wait first.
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
    let mut problem = format!(
        "{} has {waiters}, and the longest wait so far is {}",
        waiter.path,
        time(waiter.duration.time)
    );
    let remedy = if waiter.kind == "queue" {
        format!(
            "run `atomix tasks list {path}` to see the pending tasks; start more workers, or look for one \
             that is stuck"
        )
    } else if waiter.kind == "shards" {
        // Don't blame any of the resource's holders, because owning other shards doesn't block this waiter.
        format!(
            "run `atomix shards status {path}`, and look for a member that is stuck or a name that two \
             processes are using"
        )
    } else if let Some(holder) = holders.max_by_key(|holder| holder.duration.time) {
        let id = holder.client.session;
        problem +=
            &format!("; session {id} of {} has held it for {}", holder.client, time(holder.duration.time));
        // Include the fencing token if there is one, so that running the command late can't revoke a newer
        // holder's lock or permit.
        match (REVOCABLE.contains(&&*holder.kind), holder.token) {
            (true, Some(token)) => {
                format!("if the holder is stuck, run `atomix revoke {path} --token {token}`")
            }
            (true, None) => format!("if the holder is stuck, run `atomix revoke {path} --session {id}`"),
            (false, _) => format!("if the holder is stuck, run `atomix session end {id}`"),
        }
    } else {
        format!(
            "run `atomix holders {path}` to see who is waiting, then check that the clients they are \
             waiting for are running"
        )
    };
    Finding::new(Severity::Warning, Subject::LongWait, &problem, &remedy)
}

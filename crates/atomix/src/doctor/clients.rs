//! Findings about clients: those that send much, and those that wait for long.

use std::cmp::Reverse;

use super::evidence::Evidence;
use super::resources::add_first;
use super::words::{argument, count, time};
use super::{Finding, Severity, Subject, Thresholds};
use crate::Limit;
use crate::overview::{Participant, Role, SessionSummary};

/// The kinds at which waiting is the normal state: for a leadership, a task or an item.
const IDLE_WAITS: [&str; 3] = ["election", "queue", "group"];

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

    let long = longest_waits(evidence).into_iter().filter(|waiter| waiter.duration.time >= thresholds.wait);
    add_first(long.map(|waiter| long_wait(evidence, waiter)), findings);
}

fn rate(session: &SessionSummary) -> String {
    let client = &session.client;
    format!(
        "session {} of {client} sends {:.0} requests per second",
        client.session, session.requests_per_second
    )
}

/// Returns a finding if the leader refuses requests for a limit right now.
fn refusals(evidence: &Evidence, limit: Limit) -> Option<Finding> {
    // The quota is no limit of one client, and has its own finding.
    if limit == Limit::StateBytes {
        return None;
    }
    let leader = evidence.leader()?;
    let counter = format!("{}_refusals_total", limit.name().replace('-', "_"));
    if *evidence.later_gauges.get(&counter)? <= leader.gauge(&counter)? {
        return None;
    }
    let mut problem = format!("the leader refuses requests at the limit `{limit}`");
    if let Some(busiest) = evidence.sessions.first() {
        problem += &format!("; the busiest {}", rate(busiest));
    }
    let remedy =
        format!("the log of {} names the refused clients: correct them, or raise the limit", leader.address);
    Some(Finding::new(Severity::Warning, Subject::BusyClient, &problem, &remedy))
}

/// Returns the longest waiter of each resource, the longest first.
pub(super) fn longest_waits(evidence: &Evidence) -> Vec<&Participant> {
    let is_waiting = |participant: &&Participant| {
        participant.role == Role::Waiter && !IDLE_WAITS.contains(&&*participant.kind)
    };
    let resources = evidence.participants.chunk_by(|one, next| one.path == next.path);
    let longest =
        resources.filter_map(|all| all.iter().filter(is_waiting).max_by_key(|one| one.duration.time));
    let mut longest: Vec<&Participant> = longest.collect();
    longest.sort_by_key(|waiter| Reverse(waiter.duration.time));
    longest
}

fn long_wait(evidence: &Evidence, waiter: &Participant) -> Finding {
    let at_resource = evidence.participants.iter().filter(|participant| participant.path == waiter.path);
    let waiters = at_resource.clone().filter(|participant| participant.role == Role::Waiter).count();
    let holders = at_resource.filter(|participant| participant.role == Role::Holder);
    let path = argument(&waiter.path);
    let mut problem = format!(
        "{} has {}, for up to {}",
        waiter.path,
        count(waiters as u64, "waiter"),
        time(waiter.duration.time)
    );
    let mut remedy =
        format!("`atomix holders {path}` shows who has arrived; find the programs that are missing");
    if let Some(holder) = holders.max_by_key(|holder| holder.duration.time) {
        let id = holder.client.session;
        problem +=
            &format!("; session {id} of {} has held it for {}", holder.client, time(holder.duration.time));
        remedy = format!("if the holder hangs, run `atomix revoke {path} --session {id}`");
    }
    Finding::new(Severity::Warning, Subject::LongWait, &problem, &remedy)
}

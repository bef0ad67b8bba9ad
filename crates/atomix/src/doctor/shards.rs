//! Findings about shards that have no working owner, and about crash loops.

use std::collections::BTreeSet;

use atomix_session::FAILING;

use super::evidence::Evidence;
use super::resources::add_first;
use super::words::{argument, count, time};
use super::{Finding, Severity, Subject};
use crate::overview::Participant;

/// Returns a finding if `entry` reports idle shards or a crash loop. Although such an entry is listed as a
/// session's participant, it describes the whole resource.
fn idle_shards(entry: &Participant) -> Option<Finding> {
    let trouble = entry.detail.strip_prefix(FAILING).filter(|_| entry.kind == "shards")?;
    let path = argument(&entry.path);
    let mut problem = format!("at {}, {trouble}", entry.path);
    let mut remedy = format!(
        "run `atomix shards status {path}` to see which members are failing, check their logs, and fix or \
         stop them"
    );
    if trouble.starts_with("new members") {
        return Some(Finding::new(Severity::Warning, Subject::SickInstance, &problem, &remedy));
    }
    if !trouble.starts_with("no owner") {
        return None;
    }
    if entry.duration.is_lower_bound {
        remedy += &format!("; `atomix shards remove {path} NAME` frees the shards of an absent member");
    } else {
        problem += &format!("; the last failure was {} ago", time(entry.duration.time));
    }
    Some(Finding::new(Severity::Warning, Subject::IdleShards, &problem, &remedy))
}

/// Adds the findings about shards, and removes the participant entries that produced them from `evidence`.
/// Each entry is listed under a session, which later checks would otherwise blame for the problem.
pub(super) fn examine(evidence: &mut Evidence, findings: &mut Vec<Finding>) {
    without_members(evidence, findings);
    add_first(evidence.participants.iter().filter_map(idle_shards), findings);
    evidence.participants.retain(|entry| idle_shards(entry).is_none());
}

/// Reports each `shards` resource that has no running member. This is only advice, because the service may
/// have been stopped on purpose.
fn without_members(evidence: &Evidence, findings: &mut Vec<Finding>) {
    // If the doctor couldn't perform every check, the list of participants may be missing, and all shards
    // would look unused.
    if evidence.gaps.findings().next().is_some() {
        return;
    }
    let in_use = BTreeSet::from_iter(evidence.participants.iter().map(|entry| &entry.path));
    let all = evidence.sizes.iter().filter(|size| size.kind == "shards" && size.entries > 0);
    let unused = all.filter(|size| !in_use.contains(&size.path)).map(|size| {
        let problem = format!("{} has {} and no running member", size.path, count(size.entries, "shard"));
        let remedy =
            "if the service is only stopped temporarily, keep the shards and restart the service; delete \
             the shards only if the service is permanently gone";
        Finding::new(Severity::Advice, Subject::IdleShards, &problem, remedy)
    });
    add_first(unused, findings);
}

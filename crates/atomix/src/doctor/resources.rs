//! Findings about quotas, stopped or large resources, and dead tasks.

use bytesize::ByteSize;

use super::evidence::Evidence;
use super::words::{argument, count};
use super::{Finding, Severity, Subject, Thresholds};

/// The percentage of a quota at which the doctor starts to report its usage.
pub(super) const NEAR_QUOTA: u64 = 80;
/// A quota below this many bytes is reported even if the state is empty, because it may reject the very first
/// write.
const TINY_QUOTA: u64 = 16 << 10;
/// For each quota: the name of its setting, the gauge for the quota, the gauge for the usage, and the phrase
/// that describes the usage in a finding.
const QUOTAS: [[&str; 4]; 2] = [
    ["max-state-bytes", "state_quota_bytes", "state_bytes", "the size of the state is"],
    ["max-state-memory", "state_memory_quota_bytes", "state_memory_bytes", "the memory used by the state is"],
];
/// The maximum number of findings of one kind. A single cause often affects many resources, and reporting all
/// of them would bury the other findings.
const MAX_FINDINGS: usize = 5;

pub(super) fn examine(evidence: &Evidence, thresholds: &Thresholds, findings: &mut Vec<Finding>) {
    findings.extend(QUOTAS.iter().filter_map(|names| quota(evidence, names)));
    super::memory::examine(evidence, findings);
    findings.extend(etcd_quota(evidence));

    let stopped = evidence.troubles.iter().filter_map(|trouble| {
        let problem = format!("{}: {}", trouble.path, trouble.stop_reason.as_ref()?);
        let path = argument(&trouble.path);
        let remedy = format!(
            "fix the resource's code, increase its revision and deploy it to all servers; then repair any \
             copies that differ, and run `atomix resume {path}`"
        );
        Some(Finding::new(Severity::Critical, Subject::StoppedResource, &problem, &remedy))
    });
    add_first(stopped, findings);

    let dead = evidence.troubles.iter().filter(|trouble| trouble.dead_tasks > 0).map(|trouble| {
        let problem = format!("{} has {}", trouble.path, count(trouble.dead_tasks, "dead task"));
        let path = argument(&trouble.path);
        let remedy = format!(
            "run `atomix tasks list {path} --state dead` to see why; if a task still needs to run, and no \
             undo handler has started on it, retry it with `atomix tasks revive {path} ID`; otherwise, \
             delete it with `atomix tasks discard {path} ID`"
        );
        Finding::new(Severity::Warning, Subject::DeadTasks, &problem, &remedy)
    });
    add_first(dead, findings);

    let large = evidence.sizes.iter().filter(|resource| resource.bytes >= thresholds.resource_bytes).map(|large| {
        let problem = format!("{} is large: {} (entries: {})", large.path, ByteSize(large.bytes), large.entries);
        let remedy =
            "every server keeps this resource in memory and writes it to each snapshot; if you no longer \
             need the old entries, remove them or give them a TTL";
        Finding::new(Severity::Warning, Subject::LargeResource, &problem, remedy)
    });
    add_first(large, findings);
}

/// Adds up to `MAX_FINDINGS` findings from `all`. If there are more, the last one that is added says how many
/// were omitted.
pub(super) fn add_first(mut all: impl Iterator<Item = Finding>, findings: &mut Vec<Finding>) {
    findings.extend(all.by_ref().take(MAX_FINDINGS));
    let rest = all.count();
    if rest > 0
        && let Some(last) = findings.last_mut()
    {
        last.problem += &format!(" (and {rest} more of this kind)");
    }
}

/// Checks the usage of one of the `QUOTAS`. Only the leader is checked, because only the leader's quota is
/// enforced.
fn quota(evidence: &Evidence, [setting, max, used, words]: &[&str; 4]) -> Option<Finding> {
    let leader = evidence.leader()?;
    let quota = leader.gauge(max).filter(|quota| *quota > 0)?;
    let state = leader.gauge(used)?;
    let percent = state.saturating_mul(100) / quota;
    if percent < NEAR_QUOTA {
        return (quota < TINY_QUOTA).then(|| {
            let problem = format!("`{setting}` is only {quota} bytes, so hardly any data fits");
            let remedy = format!(
                "raise `{setting}` on all servers, and include a unit such as MiB, because a plain \
                     number means bytes"
            );
            Finding::new(Severity::Warning, Subject::Quota, &problem, &remedy)
        });
    }
    let severity = if state >= quota { Severity::Critical } else { Severity::Warning };
    let mut problem = format!("{words} {}, which is {percent} % of its quota", ByteSize(state));
    if let Some(largest) = evidence.sizes.first() {
        problem += &format!("; the largest resource is {}, with {}", largest.path, ByteSize(largest.bytes));
    }
    let remedy = format!(
        "if you need all of the data, raise `{setting}` on all servers; otherwise delete data that you no longer need"
    );
    Some(Finding::new(severity, Subject::Quota, &problem, &remedy))
}

/// Checks the etcd gateway's quota. Each gateway enforces its own, so this reports the one that is closest to
/// being full.
fn etcd_quota(evidence: &Evidence) -> Option<Finding> {
    let usages = evidence.members().filter_map(|(server, _)| {
        let quota = server.gauge("etcd_quota_bytes").filter(|quota| *quota > 0)?;
        let bytes = server.gauge("etcd_bytes")?;
        Some((bytes.saturating_mul(100) / quota, bytes > quota, bytes, server))
    });
    let (percent, is_full, bytes, server) =
        usages.max_by_key(|(percent, is_full, ..)| (*percent, *is_full))?;
    if percent < NEAR_QUOTA {
        return None;
    }
    let (severity, effect) =
        if is_full { (Severity::Critical, ", so puts are rejected") } else { (Severity::Warning, "") };
    let problem = format!(
        "etcd's key space has {}, which is {percent} % of the quota at {}{effect}",
        ByteSize(bytes),
        server.address
    );
    let remedy = "if you need all of the data, raise `etcd-quota` on all servers; otherwise compact the \
        history (`etcdctl compact`, or set `etcd-retention`), or delete keys that you no longer need";
    Some(Finding::new(severity, Subject::Quota, &problem, remedy))
}

//! Findings about the servers' memory limits, and the default quota that is derived from them.

use atomix_protocol::limits::MEMORY_PER_STATE;
use bytesize::ByteSize;

use super::evidence::Evidence;
use super::resources::add_first;
use super::{Finding, ServerReport, Severity, Subject};

/// The gauge with a server's default for `max-state-memory`, which is zero if the setting is explicit.
const DEFAULT_QUOTA: &str = "state_memory_default_quota_bytes";

pub(super) fn examine(evidence: &Evidence, findings: &mut Vec<Finding>) {
    // Only the leader's quotas are enforced, so compare every server's memory limit with those.
    let Some(leader) = evidence.leader() else { return };
    let gauge = |name| bytes(leader, name);
    let (state, quota) = (gauge("state_memory_bytes"), gauge("state_memory_quota_bytes"));
    let is_derived = gauge(DEFAULT_QUOTA).is_some();
    let is_pending = is_derived && quota.is_none();
    // Default quotas differ between machines, which only matters once the state exceeds one of them.
    let (memory_quota, bytes_quota) =
        if is_derived { (None, None) } else { (quota, gauge("state_quota_bytes")) };
    let short = evidence.members().filter_map(|(server, _)| {
        let (problem, remedy) = match bytes(server, DEFAULT_QUOTA).zip(state) {
            Some((default, state)) if state >= default => exceeded_default(default, state, is_pending),
            _ => memory_shortage(bytes(server, "memory_limit_bytes")?, memory_quota, bytes_quota, state)?,
        };
        let problem = format!("{}: {problem}", server.address);
        Some(Finding::new(Severity::Warning, Subject::Quota, &problem, &remedy))
    });
    let before = findings.len();
    add_first(short, findings);
    if is_pending && findings.len() == before {
        let problem = "the default memory quota isn't in effect until the upgrade is finished, so nothing keeps \
            the servers from running out of memory";
        let remedy = "finish the upgrade (`atomix upgrade status` shows what it is waiting for), or set \
            `max-state-memory` on all servers";
        findings.push(Finding::new(Severity::Advice, Subject::Quota, problem, remedy));
    }
}

fn bytes(server: &ServerReport, gauge: &str) -> Option<u64> {
    server.gauge(gauge).filter(|bytes| *bytes > 0)
}

/// Returns the problem and the remedy for a server whose default quota the state has reached.
fn exceeded_default(default: u64, state: u64, is_pending: bool) -> (String, String) {
    let consequence = if is_pending {
        "the cluster hasn't enabled the default quota, and the server may run out of memory"
    } else {
        "the server rejects writes that add data whenever it is the leader"
    };
    let problem = format!(
        "the state uses {} of memory, but this server's default for `max-state-memory` is {}, so {consequence}",
        ByteSize(state),
        ByteSize(default)
    );
    let remedy = format!(
        "restart the server with more than {} of memory, store less data, or set `max-state-memory` on all \
         servers",
        ByteSize(state.saturating_mul(MEMORY_PER_STATE))
    );
    (problem, remedy)
}

/// Checks whether a server's memory limit is too low for its quota or for the current size of the state. If
/// so, returns a description of the problem and a suggested fix.
#[doc(hidden)]
#[must_use]
pub fn memory_shortage(
    limit: u64,
    memory_quota: Option<u64>,
    bytes_quota: Option<u64>,
    state: Option<u64>,
) -> Option<(String, String)> {
    let quota = match memory_quota {
        Some(bytes) => Some(("`max-state-memory`", bytes)),
        None => bytes_quota.map(|bytes| ("`max-state-bytes`", bytes)),
    };
    let max = limit / MEMORY_PER_STATE;
    let mut amounts = quota.into_iter().chain(state.map(|bytes| ("the memory used by the state", bytes)));
    let (name, bytes) = amounts.find(|(_, bytes)| *bytes > max)?;
    let problem = format!(
        "the memory limit is {}, but {name} is {}, so the server may run out of memory",
        ByteSize(limit),
        ByteSize(bytes)
    );
    let remedy = format!(
        "raise the limit to {}, or store less data and set `max-state-memory` to {}MiB on all servers",
        ByteSize(bytes.saturating_mul(MEMORY_PER_STATE)),
        max >> 20
    );
    Some((problem, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_must_hold_three_times_the_quota_and_the_state() {
        for (amounts, named) in [
            ([None, None, None], None),
            ([Some(256), Some(900), Some(256)], None),
            ([Some(257), None, Some(1)], Some("but `max-state-memory` is")),
            ([None, Some(300), Some(1)], Some("but `max-state-bytes` is")),
            ([None, Some(100), Some(300)], Some("but the memory used by the state is")),
        ] {
            let [memory, bytes, state] = amounts.map(|mib: Option<u64>| mib.map(|mib| mib << 20));
            match (memory_shortage(768 << 20, memory, bytes, state), named) {
                (Some((problem, remedy)), Some(named)) => {
                    assert!(problem.contains(named) && remedy.contains("to 256MiB"), "{problem}: {remedy}");
                }
                (found, _) => assert!(found.is_none() && named.is_none(), "{amounts:?}: {found:?}"),
            }
        }
    }
}

//! Findings about the memory limit of a server's container.

use super::evidence::Evidence;
use super::resources::add_first;
use super::words::size;
use super::{Finding, Severity, Subject};

/// The memory that a server needs, as a multiple of its state's size. A server holds two copies of the state
/// while it installs a snapshot, and the remainder covers the log, requests and allocator overhead.
const STATES: u64 = 3;

pub(super) fn examine(evidence: &Evidence, findings: &mut Vec<Finding>) {
    // Only the leader's quotas are enforced, so compare every server's memory limit with those.
    let Some(leader) = evidence.leader() else { return };
    let gauge = |name| leader.gauge(name).filter(|bytes| *bytes > 0);
    let state = gauge("state_memory_bytes");
    let short = evidence.members().filter_map(|(server, _)| {
        let limit = server.gauge("memory_limit_bytes").filter(|limit| *limit > 0)?;
        let (problem, remedy) =
            memory_shortage(limit, gauge("state_memory_quota_bytes"), gauge("state_quota_bytes"), state)?;
        let problem = format!("{}: {problem}", server.address);
        Some(Finding::new(Severity::Warning, Subject::Quota, &problem, &remedy))
    });
    add_first(short, findings);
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
    let max = limit / STATES;
    let mut amounts = quota.into_iter().chain(state.map(|bytes| ("the memory used by the state", bytes)));
    let (name, bytes) = amounts.find(|(_, bytes)| *bytes > max)?;
    let problem = format!(
        "the memory limit is {}, but {name} is {}, so the server may run out of memory",
        size(limit),
        size(bytes)
    );
    let remedy = format!(
        "raise the limit to {}, or store less data and set `max-state-memory` to {}MiB on all servers",
        size(bytes.saturating_mul(STATES)),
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

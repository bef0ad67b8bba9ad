//! Decides when the default memory quota takes effect.
//!
//! A cluster that ran without a quota may hold more data than the default allows, and an upgrade must not make
//! it reject writes. The leader therefore enables the default only after the upgrade is finished, at a moment
//! when the state is below every connected member's default. It logs that decision, so that the quota still
//! applies when the state has reached it and another server leads.

use atomix_protocol::Index;
use atomix_protocol::access::Limit;
use atomix_protocol::feature::{Feature, Record};

use crate::admission::quotas::Quota;
use crate::node::Node;
use crate::node::lending::HasState;
use crate::options::Options;

const ENABLED: &str = "default";

/// Returns this server's default quota, unless an operator has set the quota or turned it off.
pub(crate) fn of(options: &Options) -> Option<u64> {
    options.default_memory_quota.filter(|_| !options.limits.contains_key(&Limit::StateMemory))
}

/// Returns whether the log has enabled the default quota.
pub(crate) fn is_enabled(levels: &atomix_session::Levels) -> bool {
    levels.of(&Record::Quota.name(ENABLED)) > 0
}

/// Returns the level name with which a server announces its default quota.
pub(crate) fn announced(bytes: u64) -> String {
    Record::Quota.name(&bytes.to_string())
}

/// Parses the default quota from a level name that a server announced. Returns `None` for any other name.
pub(crate) fn announced_in(name: &str) -> Option<u64> {
    Record::Quota.text_of(name)?.parse().ok()
}

/// Returns the record that enables the default quota, if this leader should log it now. `since` is the index
/// at which its term began.
pub(crate) fn due_record(node: &Node, state: HasState, since: Index) -> Option<(String, u16)> {
    if node.levels.has_default_quota {
        return None;
    }
    let own = of(&node.options)?;
    let lowest = node.levels.others.values().filter_map(|other| other.default_quota).fold(own, u64::min);
    let is_upgraded = node.levels.agreed(Feature::DefaultQuota.name()) > 0;
    // A resource that doesn't count its own size seems empty after a restart, until it has been measured.
    let is_measured = node.measured >= since || node.machine.get(state).sizes()?.unmeasured_bytes().is_none();
    (is_upgraded && is_measured && Quota::Memory.projected(node, state) < lowest)
        .then(|| (Record::Quota.name(ENABLED), 1))
}

//! Keeps servers with ephemeral disks out of a cluster that has only persistent ones, unless they have the
//! `mixed-disks` setting (U9).
//!
//! Such a server usually comes from a rollout that adds `ephemeral-disk`. The old servers would keep their
//! votes when they stop, so the cluster would lose its majority. Rejecting the new servers stops the rollout.
//!
//! A member with an ephemeral disk leaves whenever it stops, so a cluster that is meant to be mixed can have
//! only persistent members for a while. The leader therefore logs each day on which it has an ephemeral member
//! without the setting, and admits such servers for some days afterward.

use atomix_protocol::feature::Record;

use crate::autopilot::policy::Disk;
use crate::node::Node;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// For how many days of cluster time a cluster remembers its last ephemeral member.
const DAYS_REMEMBERED: u16 = 7;
const LAST_SEEN: &str = "day";

/// Returns the number of the current day in cluster time. Days start at one, because a level of zero isn't
/// stored.
fn today(node: &Node) -> u16 {
    let time = node.raft.as_ref().map_or(0, |raft| raft.cluster_time(node.now).0);
    u16::try_from(time / DAY_MS + 1).unwrap_or(u16::MAX)
}

/// Returns the last day on which the log recorded an ephemeral member, or zero if there was none.
pub(crate) fn last_day(levels: &atomix_session::Levels) -> u16 {
    levels.of(&Record::Ephemeral.name(LAST_SEEN))
}

/// Returns today's record if this leader should log it.
pub(crate) fn due_record(node: &Node) -> Option<(String, u16)> {
    let is_own =
        node.options.autopilot.as_ref().is_some_and(|own| own.has_ephemeral_disk && !own.mixed_disks);
    let has_member = is_own || node.roster.undeclared_ephemeral.iter().any(|id| node.record(*id).is_some());
    (has_member && node.levels.ephemeral_day < today(node))
        .then(|| (Record::Ephemeral.name(LAST_SEEN), today(node)))
}

/// Returns whether every member is known to have a persistent disk, and no ephemeral member left recently.
pub(super) fn is_all_persistent(node: &Node) -> bool {
    let last_day = node.levels.ephemeral_day;
    let was_mixed = last_day > 0 && today(node).saturating_sub(last_day) <= DAYS_REMEMBERED;
    let mut members = node.configuration().into_iter().flat_map(|configuration| &configuration.members);
    !was_mixed && members.all(|member| node.disk_of(member.id) == Disk::Persistent)
}

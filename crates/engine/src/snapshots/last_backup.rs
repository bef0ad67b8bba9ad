//! Records the time of the last backup in the replicated state.
//!
//! The time is stored among the feature versions, or *levels*, which every release preserves. It therefore
//! survives restarts and rollbacks. The level's value counts minutes of cluster time. A level has only 16
//! bits, so each period of about six weeks uses a new name.

use core::time::Duration;

use atomix_protocol::client::ClientRequest;
use atomix_protocol::codec::Frame;
use atomix_protocol::feature::Record;
use atomix_protocol::session::{RaiseLevel, SessionEntry};
use atomix_protocol::{ClusterTime, LinkId};
use atomix_session::Levels;

use crate::disk;
use crate::node::Node;
use crate::reports::audit;

const MINUTE_MS: u64 = 60_000;
const PERIOD_MINUTES: u64 = 60_000;

/// Returns the name and level that encode a time. Levels start at one, because a level of zero isn't stored.
fn level_of(time: ClusterTime) -> (String, u16) {
    let minutes = time.0 / MINUTE_MS;
    (Record::Backup.name(&(minutes / PERIOD_MINUTES).to_string()), (minutes % PERIOD_MINUTES) as u16 + 1)
}

/// Returns the time of the last backup, rounded down to the minute.
pub(crate) fn find(levels: &Levels) -> Option<ClusterTime> {
    let minutes = levels.iter().filter_map(|(name, level)| {
        let period: u32 = Record::Backup.text_of(name)?.parse().ok()?;
        Some(u64::from(period) * PERIOD_MINUTES + u64::from(level.checked_sub(1)?))
    });
    minutes.max().map(|minutes| ClusterTime(minutes.saturating_mul(MINUTE_MS)))
}

/// Returns the time since the last backup, or `None` if no backup was ever recorded.
pub(crate) fn age(node: &Node) -> Option<Duration> {
    Some(node.raft.as_ref()?.cluster_time(node.now).since(node.levels.last_backup?))
}

/// Handles a client's report that its backup is complete, by logging the current time.
pub(crate) fn on_report(node: &mut Node, link: LinkId) {
    let Some((raft, decided_in)) = node.raft.as_ref().zip(node.leads_in).filter(|_| node.is_established())
    else {
        return node.respond(link, node.not_leader());
    };
    let (kind, level) = level_of(raft.cluster_time(node.now));
    let result = if node.levels.agreed(&kind) >= level {
        "done"
    } else if disk::refuses_for_full_disk(node) {
        "refused: the disk is full"
    } else {
        let entry = SessionEntry::RaiseLevel(RaiseLevel { kind, level, decided_in });
        if node.propose(entry.encode(), Some(decided_in)).is_err() {
            // The redirect makes the client retry.
            return node.respond(link, node.not_leader());
        }
        "done"
    };
    audit::report(node, link, "backup-report", "/".into(), result.into());
    node.send(link, &Frame::Request(ClientRequest::BackupReport));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_levels_keep_the_latest_minute_across_periods() {
        let mut levels = Levels::default();
        assert_eq!(find(&levels), None);
        for minutes in [0, 1, PERIOD_MINUTES - 1, PERIOD_MINUTES, 9 * PERIOD_MINUTES + 7, 10 * PERIOD_MINUTES]
        {
            let (name, level) = level_of(ClusterTime(minutes * MINUTE_MS + 59_999));
            levels.raise(name, level);
            assert_eq!(find(&levels), Some(ClusterTime(minutes * MINUTE_MS)));
        }
        assert_eq!(level_of(ClusterTime(61 * MINUTE_MS)), ("(backup) 0".into(), 62));
    }
}

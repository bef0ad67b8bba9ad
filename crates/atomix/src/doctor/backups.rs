//! The finding that backups have stopped.

use std::time::Duration;

use super::evidence::Evidence;
use super::words::time;
use super::{Finding, Severity, Subject, Thresholds};

/// Finds nothing in a cluster that has never had a backup, because its data may need none.
pub(super) fn examine(evidence: &Evidence, thresholds: &Thresholds) -> Option<Finding> {
    // A member that is behind may not know of the last backup.
    let seconds = evidence.members().filter_map(|(server, _)| server.gauge("backup_age_seconds")).min()?;
    let age = Some(Duration::from_secs(seconds)).filter(|age| *age >= thresholds.backup)?;
    let problem = format!("the last complete backup was made {} ago", time(age));
    let remedy = "check the log of your backup job, its access token and its disk space; to make a backup \
        now, run `atomix backup FILE`";
    Some(Finding::new(Severity::Warning, Subject::OldBackup, &problem, remedy))
}

//! Checks the age of the latest backup, and reports the waiting period after a restore.

use std::time::Duration;

use super::evidence::Evidence;
use super::words::time;
use super::{Finding, Severity, Subject, Thresholds};

/// Returns a finding if the latest backup is too old. A cluster that was never backed up gets no finding,
/// because its data may not need backups.
pub(super) fn examine(evidence: &Evidence, thresholds: &Thresholds) -> Option<Finding> {
    // Use the lowest age, because a lagging member may not know about the latest backup.
    let seconds = evidence.members().filter_map(|(server, _)| server.gauge("backup_age_seconds")).min()?;
    let age = Some(Duration::from_secs(seconds)).filter(|age| *age >= thresholds.backup)?;
    let problem = format!("the last complete backup was made {} ago", time(age));
    let remedy = "check your backup job's log, access token and available disk space; to make a backup \
         now, run `atomix backup FILE`";
    Some(Finding::new(Severity::Warning, Subject::OldBackup, &problem, remedy))
}

/// Returns a finding while the cluster grants nothing because its data was restored or copied.
pub(super) fn waiting_period(evidence: &Evidence) -> Option<Finding> {
    let seconds = evidence.leader()?.gauge("waiting_period_seconds").filter(|seconds| *seconds > 0)?;
    let problem = format!(
        "the cluster was just restored or copied, so it grants no locks, permits, leadership or tasks for \
         another {seconds}s"
    );
    let remedy = "wait for this period to end, because earlier clients may still hold them. Reads and writes \
         already work";
    Some(Finding::new(Severity::Advice, Subject::WaitingPeriod, &problem, remedy))
}

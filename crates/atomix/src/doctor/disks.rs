//! Findings about the disks of servers.

use bytesize::ByteSize;

use std::time::Duration;

use super::evidence::Evidence;
use super::words::time;
use super::{Finding, ServerReport, Severity, Subject};
use crate::Status;

/// If a disk's syncs typically take this long, the doctor reports it as advice. It isn't a warning, because
/// even a good disk can be this slow during a burst of large writes.
const NOTABLE_SYNC: Duration = Duration::from_millis(100);
/// The typical sync latency at which the doctor warns that a disk is slow. The server uses the same threshold
/// for the warning in its log.
const SLOW_SYNC: Duration = Duration::from_millis(200);
/// Defines low disk space as a fraction of the volume, `1 / LOW_SHARE`. The doctor reports a disk if the
/// space that the server can still use is below both this fraction and `LOW_BYTES`.
const LOW_SHARE: u64 = 10;
/// The doctor doesn't report low disk space while at least this many bytes are usable. On a large volume,
/// even the last tenth takes a long time to fill.
const LOW_BYTES: u64 = 2 << 30;

pub(super) fn examine(evidence: &Evidence, findings: &mut Vec<Finding>) {
    for (server, status) in evidence.members() {
        findings.extend(findings_of(server, status));
        findings.extend(repaired_corruption(server, status));
    }
}

pub(super) fn findings_of(server: &ServerReport, status: &Status) -> Vec<Finding> {
    [corruption(server, status), speed(server, status), space(server, status)].into_iter().flatten().collect()
}

fn corruption(server: &ServerReport, status: &Status) -> Option<Finding> {
    let problem = format!("{}: {}", server.address, status.notice);
    if status.role == "failed" {
        let remedy = "repair the disk and restart the server. The disk may hold the last copy of the \
             data, so don't discard it unless the other servers have a leader. If they have one, you can \
             replace the server instead";
        return Some(Finding::new(Severity::Critical, Subject::DamagedDisk, &problem, remedy));
    }
    if status.has_damaged_files() {
        let remedy = "keep this server running until it has replaced the corrupt files, then check its disk";
        return Some(Finding::new(Severity::Warning, Subject::DamagedDisk, &problem, remedy));
    }
    status.abstains_until?;
    let remedy = "keep the other servers running until the leader has repaired this server's log, then check \
        its disk";
    Some(Finding::new(Severity::Warning, Subject::DamagedDisk, &problem, remedy))
}

/// Reports corruption that the server has already repaired. Repairs are so quick that an operator would
/// rarely see one in progress, but the disk may lose data again.
fn repaired_corruption(server: &ServerReport, status: &Status) -> Option<Finding> {
    let first =
        status.damage.first().filter(|_| status.abstains_until.is_none() && !status.has_damaged_files())?;
    let problem = format!("{} found corruption, which has been repaired: {first}", server.address);
    let remedy = "check the disk and the kernel log, because the corruption may recur; this finding \
         clears when the server restarts";
    Some(Finding::new(Severity::Advice, Subject::DamagedDisk, &problem, remedy))
}

fn speed(server: &ServerReport, status: &Status) -> Option<Finding> {
    let address = &server.address;
    if status.disk_hangs() {
        let mut problem = format!("the disk of {address} is hung");
        if let Some(millis) = server.gauge("disk_waiting_ms").filter(|millis| *millis > 0) {
            problem += &format!(": a write has been pending for {}", time(Duration::from_millis(millis)));
        }
        let remedy = "check the volume and the kernel log. Don't discard the disk unless the other \
             servers have a leader. If they have one and the disk doesn't recover, replace the server";
        return Some(Finding::new(Severity::Critical, Subject::SlowDisk, &problem, remedy));
    }
    let sync = Duration::from_micros(server.gauge("disk_sync_micros")?);
    if sync < NOTABLE_SYNC {
        return None;
    }
    let severity = if sync < SLOW_SYNC { Severity::Advice } else { Severity::Warning };
    let problem = format!("the disk of {address} is slow: a sync takes {}", time(sync));
    let remedy = "check whether the disk is throttled or shared with other writers; if necessary, move the \
        data directory to a faster disk or a dedicated one";
    Some(Finding::new(severity, Subject::SlowDisk, &problem, remedy))
}

fn space(server: &ServerReport, status: &Status) -> Option<Finding> {
    let address = &server.address;
    let remedy = "never delete files in the data directory; enlarge the volume, or delete data that you \
         no longer need (`atomix list --long --sort bytes` shows the largest resources)";
    if status.full {
        let mut problem = format!("the disk of {address} is full");
        if let Some(free) = server.gauge("disk_free_bytes").filter(|free| *free >= 1 << 20) {
            problem += &format!(": the server reserves the last {} for its next snapshot", ByteSize(free));
        }
        return Some(Finding::new(Severity::Critical, Subject::FillingDisk, &problem, remedy));
    }
    let headroom = server.gauge("disk_headroom_bytes")?;
    let total = server.gauge("disk_total_bytes")?;
    if headroom >= (total / LOW_SHARE).min(LOW_BYTES) {
        return None;
    }
    let problem = format!(
        "the disk of {address} is filling up; the server will start rejecting writes after another {} \
         (the disk holds {})",
        ByteSize(headroom),
        ByteSize(total)
    );
    Some(Finding::new(Severity::Warning, Subject::FillingDisk, &problem, remedy))
}

//! Detects when this server's disk is slow or hung, in order to tell operators (D8).
//!
//! The server times its writes. If it has nothing to write, it asks storage to run a *probe*, so that a hung
//! disk is noticed even in an idle cluster. Raft doesn't use these measurements, because it times the disks
//! itself.

use core::time::Duration;
use std::collections::VecDeque;

use atomix_protocol::LocalTime;
use atomix_protocol::session::SessionEntry;
use atomix_protocol::status::Status;

use crate::input::Input;
use crate::node::Node;
use crate::output::{Notice, Output};

/// The number of recent writes to consider. Their median is called the *typical* write time.
const SAMPLES: usize = 5;
/// A disk is slow if most of the last `SAMPLES` writes took at least this long.
const SLOW: Duration = Duration::from_millis(200);
/// A slow disk has recovered once its typical write time has stayed below half of [`SLOW`] for this long. The
/// delay keeps a borderline disk from flooding the server's log with messages.
const RECOVERY: Duration = Duration::from_secs(10);
/// A disk is hung if a write has been waiting for this long.
const HANG: Duration = Duration::from_secs(5);
/// To count as hung, a write must also have waited this many times as long as a typical write. This matters
/// only on a slow disk.
const HANG_FACTOR: u32 = 4;
/// The interval between checks of a pending write. It is also the pause between probes while the disk's speed
/// appears to be changing.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A change in the disk's responsiveness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskChange {
    /// The disk is hung, and a write has been waiting for this long.
    Hangs(Duration),
    /// The hung write completed after this long.
    Responds(Duration),
    /// The disk became slow, and a typical write takes this long.
    Slow(Duration),
    /// The disk is no longer slow.
    Fast,
}

/// Times this server's disk writes.
#[derive(Debug, Default)]
pub(crate) struct DiskWatch {
    /// When the pending write started.
    write: Option<LocalTime>,
    /// The time when the pending probe started. A write may be queued behind the probe.
    probe: Option<LocalTime>,
    /// The time when the last write or probe completed.
    idle_since: LocalTime,
    /// The time when `look` last checked whether the process had been paused.
    looked: LocalTime,
    /// The durations of the most recent writes and probes, oldest first.
    recent: VecDeque<Duration>,
    /// The median of `recent`.
    typical: Duration,
    hangs: bool,
    slow: Option<SlowDisk>,
    /// The time of the next call to `compare_disks`, which lets an idle leader compare its disk with the
    /// followers' disks.
    compare_at: Option<LocalTime>,
}

/// A disk that was reported as slow.
#[derive(Clone, Copy, Debug)]
struct SlowDisk {
    /// The latest typical write time that was too long to count toward recovery.
    write: Duration,
    /// When `write` was measured.
    seen: LocalTime,
}

impl DiskWatch {
    pub(crate) fn new(now: LocalTime) -> Self {
        DiskWatch { idle_since: now, looked: now, ..DiskWatch::default() }
    }

    /// Records that a write was submitted to storage.
    pub(crate) fn on_write(&mut self, now: LocalTime) {
        self.look(now);
        self.write = Some(now);
    }

    /// Returns the status notice for a hung or slow disk, if there is one.
    pub(crate) fn notice(&self, now: LocalTime) -> Option<String> {
        if self.hangs {
            let seconds = self.waiting(now).as_secs();
            let effect = "so this server can't store log entries or vote. Check the storage device";
            return Some(format!("{}: a write has waited for {seconds} s, {effect}", Status::DISK_HANGS));
        }
        let millis = self.slow?.write.as_millis();
        Some(format!("{}: a write takes {millis} ms", Status::DISK_IS_SLOW))
    }

    pub(crate) fn gauges(&self, now: LocalTime) -> [(String, u64); 2] {
        [("disk_sync_micros", self.typical.as_micros()), ("disk_waiting_ms", self.waiting(now).as_millis())]
            .map(|(name, value)| (name.into(), u64::try_from(value).unwrap_or(u64::MAX)))
    }

    /// Returns the time when the pending probe or write started, or `None` if the disk is idle.
    fn busy_since(&self) -> Option<LocalTime> {
        self.probe.or(self.write)
    }

    fn waiting(&self, now: LocalTime) -> Duration {
        self.busy_since().map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Excludes any time during which the whole process was paused, which isn't the disk's fault. A pause
    /// shows up as an unexpectedly long gap between two calls to this method.
    fn look(&mut self, now: LocalTime) {
        let pause = now.since(self.looked);
        self.looked = now;
        if pause > POLL_INTERVAL * 2 {
            for since in [&mut self.write, &mut self.probe].into_iter().flatten() {
                *since = *since + pause;
            }
        }
    }

    fn record(&mut self, took: Duration) {
        if self.recent.len() == SAMPLES {
            self.recent.pop_front();
        }
        self.recent.push_back(took);
        let mut sorted = [Duration::ZERO; SAMPLES];
        let sorted = &mut sorted[..self.recent.len()];
        sorted.copy_from_slice(self.recent.make_contiguous());
        sorted.sort_unstable();
        self.typical = sorted[(sorted.len() - 1) / 2];
    }

    /// Updates whether the disk counts as slow, and returns the change, if any.
    fn judge_speed(&mut self, now: LocalTime) -> Option<DiskChange> {
        let current = SlowDisk { write: self.typical, seen: now };
        let Some(slow) = &mut self.slow else {
            let slow_writes = self.recent.iter().filter(|took| **took >= SLOW).count();
            self.slow = (slow_writes > SAMPLES / 2).then_some(current);
            return self.slow.map(|slow| DiskChange::Slow(slow.write));
        };
        if self.typical >= SLOW / 2 {
            *slow = current;
        } else if now.since(slow.seen) >= RECOVERY {
            self.slow = None;
            return Some(DiskChange::Fast);
        }
        None
    }

    /// Returns whether the last write contradicts the reported speed. If so, probes run more often to settle
    /// the question.
    fn is_changing(&self) -> bool {
        let Some(last) = self.recent.back() else { return false };
        if self.slow.is_some() { *last < SLOW / 2 } else { *last >= SLOW }
    }
}

/// Records the completion of a write or a probe, and resets the measurements if the disk failed. Ignores all
/// other inputs.
pub(crate) fn on_input(node: &mut Node, input: &Input) {
    let now = node.now;
    let watch = &mut node.disk_watch;
    let (is_probe, has_written) = match input {
        Input::Written(_) => (false, true),
        Input::NotWritten(..) => (false, false),
        Input::Probed(has_written) => (true, *has_written),
        Input::DiskFailed(_) => return *watch = DiskWatch::new(now),
        _ => return,
    };
    watch.look(now);
    let ended = if is_probe { watch.probe.take() } else { watch.write.take() };
    let Some(took) = ended.map(|since| now.since(since)) else { return };
    // If a write was queued behind the probe, it only starts now.
    watch.write = watch.write.map(|_| now);
    watch.idle_since = now;
    if has_written {
        watch.record(took);
    }
    let responds = core::mem::take(&mut watch.hangs).then_some(DiskChange::Responds(took));
    let speed = watch.judge_speed(now);
    if let Some(DiskChange::Slow(_)) = speed {
        watch.compare_at = Some(now);
    }
    for change in responds.into_iter().chain(speed) {
        node.notice(Notice::Disk(change));
    }
}

/// Reports a write that has waited too long, and probes an idle disk.
pub(crate) fn on_time(node: &mut Node) {
    let now = node.now;
    let watch = &mut node.disk_watch;
    watch.look(now);
    let waited = watch.waiting(now);
    if !watch.hangs && waited >= HANG.max(watch.typical * HANG_FACTOR) {
        watch.hangs = true;
        watch.compare_at = Some(now);
        node.notice(Notice::Disk(DiskChange::Hangs(waited)));
    }
    if node.disk_watch.compare_at.is_some_and(|at| at <= now) {
        node.disk_watch.compare_at = node.disk_watch.hangs.then(|| now + HANG);
        compare_disks(node);
    }
    if next_probe(node).is_some_and(|at| at <= now) {
        node.disk_watch.probe = Some(now);
        node.push(Output::Probe);
    }
}

/// Returns the time by which [`on_time`] must be called again.
pub(crate) fn next_deadline(node: &Node) -> Option<LocalTime> {
    let watch = &node.disk_watch;
    if watch.busy_since().is_some() { Some(watch.looked + POLL_INTERVAL) } else { next_probe(node) }
}

fn next_probe(node: &Node) -> Option<LocalTime> {
    let watch = &node.disk_watch;
    let interval = node.options.probe_interval?;
    if node.raft.is_none() || node.disk.full || watch.busy_since().is_some() {
        return None;
    }
    Some(watch.idle_since + if watch.is_changing() { interval.min(POLL_INTERVAL) } else { interval })
}

/// Logs an entry that has no effect, if this server leads an idle cluster. Raft can find out whether the
/// followers have better disks only by replicating entries (D6).
fn compare_disks(node: &mut Node) {
    let is_idle = node.raft.as_ref().is_some_and(|raft| raft.commit_index() == raft.last().index);
    if is_idle && node.is_established() {
        // A rejection is harmless. It means that other entries are in progress, or that leadership is already
        // being transferred.
        let _ = node.propose(SessionEntry::Time.encode(), node.leads_in);
    }
}

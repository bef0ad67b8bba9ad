//! Whether this server's disk is slow or hangs, for operators. Consensus times the disks by itself (D8).
//!
//! The server times its writes. If there are none, it asks the storage for a probe, so that a disk that hangs
//! on an idle cluster is noticed too.

use core::time::Duration;
use std::collections::VecDeque;

use atomix_protocol::LocalTime;
use atomix_protocol::session::SessionEntry;
use atomix_protocol::status::Status;

use crate::input::Input;
use crate::node::Node;
use crate::output::{Notice, Output};

/// Number of writes whose median is the typical time.
const SAMPLES: usize = 5;
/// A disk is slow if a typical write takes this long.
const SLOW: Duration = Duration::from_millis(200);
/// A slow disk has recovered when a typical write has taken less than half of [`SLOW`] for this long. So the
/// log does not fill with changes.
const RECOVERY: Duration = Duration::from_secs(10);
/// A disk hangs if a write has waited this long.
const HANG: Duration = Duration::from_secs(5);
/// On a slow disk, the write must also have waited this many times as long as a typical one.
const HANG_FACTOR: u32 = 4;
/// Interval between two looks at a write that waits. Also the pause between probes while the speed changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A change in how the disk responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskChange {
    /// A write has waited for this long.
    Hangs(Duration),
    /// The write that hung has ended after this time.
    Responds(Duration),
    /// A typical write takes this long.
    Slow(Duration),
    /// The disk is no longer slow.
    Fast,
}

/// The times of this server's writes.
#[derive(Debug, Default)]
pub(crate) struct DiskWatch {
    /// Start of the outstanding write.
    write: Option<LocalTime>,
    /// Start of the outstanding probe. A write may wait behind it.
    probe: Option<LocalTime>,
    /// End of the last write or probe.
    idle_since: LocalTime,
    /// When this server last read the clock for its disk.
    looked: LocalTime,
    /// Times of the last writes and probes, the oldest first.
    recent: VecDeque<Duration>,
    /// Median of `recent`.
    typical: Duration,
    hangs: bool,
    slow: Option<SlowDisk>,
    /// When to compare this disk with those of the followers, if this server leads then.
    compare_at: Option<LocalTime>,
}

/// A disk that was reported as slow.
#[derive(Clone, Copy, Debug)]
struct SlowDisk {
    /// The last typical time that was too long.
    write: Duration,
    /// When that was measured.
    seen: LocalTime,
}

impl DiskWatch {
    pub(crate) fn new(now: LocalTime) -> Self {
        DiskWatch { idle_since: now, looked: now, ..DiskWatch::default() }
    }

    /// Records that a write was handed to the storage.
    pub(crate) fn on_write(&mut self, now: LocalTime) {
        self.look(now);
        self.write = Some(now);
    }

    /// Returns the part of the status's notice about a disk that hangs or is slow.
    pub(crate) fn notice(&self, now: LocalTime) -> Option<String> {
        if self.hangs {
            let seconds = self.waiting(now).as_secs();
            let effect = "so this server can't store log entries or vote: check the device";
            return Some(format!("{}: a write has waited for {seconds} s, {effect}", Status::DISK_HANGS));
        }
        let millis = self.slow?.write.as_millis();
        Some(format!("{}: a write takes {millis} ms", Status::DISK_IS_SLOW))
    }

    pub(crate) fn gauges(&self, now: LocalTime) -> [(String, u64); 2] {
        [("disk_sync_micros", self.typical.as_micros()), ("disk_waiting_ms", self.waiting(now).as_millis())]
            .map(|(name, value)| (name.into(), u64::try_from(value).unwrap_or(u64::MAX)))
    }

    /// Returns the start of the work that the disk has not completed.
    fn busy_since(&self) -> Option<LocalTime> {
        self.probe.or(self.write)
    }

    fn waiting(&self, now: LocalTime) -> Duration {
        self.busy_since().map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Leaves out the time in which the whole process stood still. The disk is not to blame for it.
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

    /// Returns the change, if the disk has become slow or has recovered.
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

    /// Whether the last write contradicts what is reported, so that further ones should decide soon.
    fn is_changing(&self) -> bool {
        let Some(last) = self.recent.back() else { return false };
        if self.slow.is_some() { *last < SLOW / 2 } else { *last >= SLOW }
    }
}

/// Notes the end of a write or of a probe. Other inputs have no effect.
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
    // A write that has waited behind the probe begins only now.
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

/// Returns when [`on_time`] must be called.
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

/// Logs an entry without effect, if this server leads an idle cluster. Consensus learns only from entries
/// whether the disks of the followers are better.
fn compare_disks(node: &mut Node) {
    let is_idle = node.raft.as_ref().is_some_and(|raft| raft.commit_index() == raft.last().index);
    if is_idle && node.is_established() {
        // A leader that refuses the entry has other entries in progress, or hands over already.
        let _ = node.propose(SessionEntry::Time.encode(), node.leads_in);
    }
}

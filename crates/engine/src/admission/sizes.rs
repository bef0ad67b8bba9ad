//! The size of the state: its gauges, and the measuring of resources that don't count their bytes.

use core::time::Duration;

use atomix_protocol::LocalTime;
use atomix_raft::Raft;
use atomix_session::{Measured, Sizes};

use crate::admission::quotas::{self, Quota};
use crate::disk;
use crate::node::Node;
use crate::output::Output;

/// Minimum pause between two measurements.
const PAUSE: Duration = Duration::from_secs(1);
/// The pause also lasts this many times as long as the last measurement. A change during a measurement copies
/// its resource, so large ones are measured seldom.
const PAUSE_FACTOR: u32 = 50;
/// That factor while commands are refused, or wait for the result.
const URGENT_PAUSE_FACTOR: u32 = 4;
/// Pause between two measurements that include large resources with few commands.
const COMPLETE_PAUSE: Duration = Duration::from_secs(60);

/// The measuring of changed resources, on another thread.
#[derive(Debug, Default)]
pub(crate) struct Measuring {
    /// Start of the current measurement.
    since: Option<LocalTime>,
    /// End and duration of the last one.
    last: Option<(LocalTime, Duration)>,
    /// When the next measurement of all changed resources is due.
    complete_at: LocalTime,
}

impl Measuring {
    pub(crate) fn next_deadline(&self, node: &Node) -> Option<LocalTime> {
        // A measurement would delay the replay, whose reads run on the same thread.
        if self.since.is_some() || node.raft.as_ref().is_none_or(Raft::is_replaying) {
            return None;
        }
        node.machine.sizes()?.unmeasured_bytes()?;
        let Some((end, took)) = self.last else { return Some(node.now) };
        Some(if is_urgent(node) {
            end + (PAUSE / 10).max(took * URGENT_PAUSE_FACTOR)
        } else {
            end + PAUSE.max(took * PAUSE_FACTOR)
        })
    }

    pub(crate) fn on_time(&mut self, node: &mut Node) {
        if self.next_deadline(node).is_none_or(|due| node.now < due) {
            return;
        }
        let is_complete = self.complete_at <= node.now || is_urgent(node);
        if is_complete {
            self.complete_at = node.now + COMPLETE_PAUSE;
        }
        if let Some(sizes) = node.machine.sizes_mut() {
            let measurement = sizes.begin_measuring(is_complete);
            self.since = Some(node.now);
            node.push(Output::Measure(measurement));
        }
    }

    pub(crate) fn on_measured(&mut self, node: &mut Node, measured: &[Measured]) {
        self.last = self.since.take().map(|since| (node.now, node.now.since(since)));
        if let Some(sizes) = node.machine.sizes_mut() {
            sizes.end_measuring(measured);
        }
    }
}

/// Returns whether commands are refused, or wait for a measurement.
fn is_urgent(node: &Node) -> bool {
    disk::refuses_for_full_disk(node) || quotas::may_be_reached(node)
}

/// Returns the size of the applied state. Zero for a state machine that can't tell.
pub(crate) fn state_bytes(node: &Node) -> u64 {
    node.state_bytes().unwrap_or(0)
}

/// Returns the size of the state if all commands that it does not show yet add their bytes.
pub(crate) fn projected_bytes(node: &Node) -> u64 {
    state_bytes(node) + unmeasured_bytes(node) + node.raft.as_ref().map_or(0, Raft::unapplied_bytes)
}

/// Returns the bytes of the applied commands that the size of the state does not show yet.
pub(crate) fn unmeasured_bytes(node: &Node) -> u64 {
    node.machine.sizes().and_then(Sizes::unmeasured_bytes).unwrap_or(0)
}

/// Returns the gauges of the state and of the disk, as far as they are known.
pub(crate) fn gauges(node: &Node) -> Vec<(String, u64)> {
    let mut gauges = Vec::new();
    if let Some(bytes) = node.state_bytes() {
        gauges
            .extend([("state_bytes", bytes), ("state_quota_bytes", Quota::Bytes.maximum(node).unwrap_or(0))]);
    }
    if let Some(bytes) = node.state_memory() {
        let max = Quota::Memory.maximum(node).unwrap_or(0);
        gauges.extend([("state_memory_bytes", bytes), ("state_memory_quota_bytes", max)]);
    }
    if let Some(space) = node.disk.space {
        gauges.extend([
            ("data_directory_bytes", space.used),
            ("disk_free_bytes", space.free),
            ("disk_total_bytes", space.total),
            ("disk_headroom_bytes", space.headroom),
        ]);
    }
    gauges.into_iter().map(|(name, value)| (name.into(), value)).collect()
}

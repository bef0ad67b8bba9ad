//! Tracks the size of the state and reports it as gauges.
//!
//! Some resources don't keep count of their own size, so a background job measures them after they change.

use core::time::Duration;

use atomix_protocol::{Index, LocalTime};
use atomix_raft::Raft;
use atomix_session::{Measured, Sizes};

use crate::admission::default_quota;
use crate::admission::quotas::{self, Quota};
use crate::disk;
use crate::node::Node;
use crate::node::lending::HasState;
use crate::output::Output;

/// The minimum pause between two measurements. An urgent measurement waits only a tenth of this.
const PAUSE: Duration = Duration::from_secs(1);
/// The minimum pause after a measurement, as a multiple of the time that the measurement took. Large
/// resources should be measured rarely, because a resource has to be copied if it changes during a
/// measurement.
const PAUSE_FACTOR: u32 = 50;
/// Replaces `PAUSE_FACTOR` while commands are being rejected or are waiting for the result.
const URGENT_PAUSE_FACTOR: u32 = 4;
/// The pause between *complete* measurements. Unlike other measurements, these include large resources that
/// received only a few commands.
const COMPLETE_PAUSE: Duration = Duration::from_secs(60);

/// Schedules the background job that measures changed resources.
#[derive(Debug, Default)]
pub(crate) struct Measuring {
    /// The time when the running measurement started, if there is one.
    since: Option<LocalTime>,
    /// The applied index when the running or the last measurement started.
    index: Index,
    /// The time when the last measurement finished, and how long it took.
    last: Option<(LocalTime, Duration)>,
    /// The time when the next complete measurement is due.
    complete_at: LocalTime,
}

impl Measuring {
    pub(crate) fn next_deadline(&self, node: &Node, state: HasState) -> Option<LocalTime> {
        // Don't measure while the log is being replayed, because the replay reads its entries on the same
        // thread and would be delayed.
        if self.since.is_some() || node.raft.as_ref().is_none_or(Raft::is_replaying) {
            return None;
        }
        node.machine.get(state).sizes()?.unmeasured_bytes()?;
        let Some((end, took)) = self.last else { return Some(node.now) };
        Some(if is_urgent(node, state) {
            end + (PAUSE / 10).max(took * URGENT_PAUSE_FACTOR)
        } else {
            end + PAUSE.max(took * PAUSE_FACTOR)
        })
    }

    pub(crate) fn on_time(&mut self, node: &mut Node, state: HasState) {
        if self.next_deadline(node, state).is_none_or(|due| node.now < due) {
            return;
        }
        let is_complete = self.complete_at <= node.now || is_urgent(node, state);
        if is_complete {
            self.complete_at = node.now + COMPLETE_PAUSE;
        }
        if let Some(sizes) = node.machine.get_mut(state).sizes_mut() {
            let measurement = sizes.begin_measuring(is_complete);
            self.since = Some(node.now);
            self.index = node.table.get(state).applied().0;
            node.push(Output::Measure(measurement));
        }
    }

    pub(crate) fn on_measured(&mut self, node: &mut Node, state: HasState, measured: &[Measured]) {
        self.last = self.since.take().map(|since| (node.now, node.now.since(since)));
        node.measured = self.index;
        if let Some(sizes) = node.machine.get_mut(state).sizes_mut() {
            sizes.end_measuring(measured);
        }
    }
}

/// Returns whether commands are being rejected or delayed for lack of space, which a new measurement might
/// resolve.
fn is_urgent(node: &Node, state: HasState) -> bool {
    disk::refuses_for_full_disk(node) || quotas::may_be_reached(node, state)
}

/// Returns the size of the applied state, or zero if the state machine doesn't report sizes.
pub(crate) fn state_bytes(node: &Node) -> u64 {
    node.state_bytes().unwrap_or(0)
}

/// Returns how large the state would be if every unapplied or unmeasured command added its own size.
pub(crate) fn projected_bytes(node: &Node, state: HasState) -> u64 {
    state_bytes(node) + unmeasured_bytes(node, state) + node.raft.as_ref().map_or(0, Raft::unapplied_bytes)
}

/// Returns the total size of the applied commands whose effect hasn't been measured yet.
pub(crate) fn unmeasured_bytes(node: &Node, state: HasState) -> u64 {
    node.machine.get(state).sizes().and_then(Sizes::unmeasured_bytes).unwrap_or(0)
}

/// Returns the gauges for the size of the state and for disk space, omitting any that are unknown.
pub(crate) fn gauges(node: &Node) -> Vec<(String, u64)> {
    let mut gauges = Vec::new();
    if let Some(bytes) = node.state_bytes() {
        gauges
            .extend([("state_bytes", bytes), ("state_quota_bytes", Quota::Bytes.maximum(node).unwrap_or(0))]);
    }
    if let Some(bytes) = node.state_memory() {
        let max = Quota::Memory.maximum(node).unwrap_or(0);
        gauges.extend([("state_memory_bytes", bytes), ("state_memory_quota_bytes", max)]);
        gauges.push(("state_memory_default_quota_bytes", default_quota::of(&node.options).unwrap_or(0)));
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

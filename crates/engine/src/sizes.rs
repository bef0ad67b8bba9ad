//! The size of the state: its gauges, its quota, and the measuring of resources that don't count their bytes.

use core::time::Duration;

use atomix_protocol::access::{Denial, Limit};
use atomix_protocol::client::NotLogged;
use atomix_protocol::handshake::OPERATORS;
use atomix_protocol::{LinkId, LocalTime};
use atomix_raft::Raft;
use atomix_session::{Measured, Sizes};

use crate::node::Node;
use crate::output::Output;
use crate::{access, disk};

/// Shortest pause between two measurements.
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
    /// Start of the present measurement.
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
    disk::refuses_for_room(node) || may_reach_quota(node)
}

/// Returns the size of the applied state. Zero for a state machine that can't tell.
pub(crate) fn state_bytes(node: &Node) -> u64 {
    node.state_bytes().unwrap_or(0)
}

/// Returns the size of the state if all commands that it does not show yet add their bytes.
pub(crate) fn foreseen_bytes(node: &Node) -> u64 {
    let unmeasured = node.machine.sizes().and_then(Sizes::unmeasured_bytes).unwrap_or(0);
    state_bytes(node) + unmeasured + node.raft.as_ref().map_or(0, Raft::unapplied_bytes)
}

fn quota(node: &Node) -> Option<u64> {
    node.options.limits.get(&Limit::StateBytes).copied().filter(|most| *most != u64::MAX)
}

/// Returns whether the state has reached its quota, or may do so by the commands that it does not show yet.
pub(crate) fn may_reach_quota(node: &Node) -> bool {
    quota(node).is_some_and(|most| foreseen_bytes(node) >= most)
}

/// Refuses a command that may add data, if the state has reached its quota. If earlier commands may still
/// reach it, the client sends this one again. So the state exceeds the quota by one command at most.
pub(crate) fn check_quota(node: &mut Node, id: LinkId) -> Result<(), NotLogged> {
    let Some(most) = quota(node) else { return Ok(()) };
    let is_reached = state_bytes(node) >= most;
    if node.accounts.check(Limit::StateBytes, is_reached).is_ok() {
        return if foreseen_bytes(node) < most { Ok(()) } else { Err(NotLogged::Busy) };
    }
    access::report_denial(node, id, Denial::Limit(Limit::StateBytes));
    // A client of an earlier version can't decode this limit.
    let knows_quota = node.links.link(id).is_some_and(|link| link.feature_level >= OPERATORS);
    Err(if knows_quota { NotLogged::Limit(Limit::StateBytes) } else { NotLogged::Full })
}

/// Lets one command at a time pass the quota for data that it removes. Several could count the same data.
pub(crate) fn check_exchange(node: &mut Node) -> Result<(), NotLogged> {
    check_replacement(node)?;
    if let Some(raft) = node.raft.as_ref().filter(|_| may_reach_quota(node)) {
        node.accounts.last_exchange = raft.last().index.next();
    }
    Ok(())
}

/// Lets a command wait at the quota while an exchange may remove the data that it would replace.
pub(crate) fn check_replacement(node: &Node) -> Result<(), NotLogged> {
    let Some(raft) = node.raft.as_ref().filter(|_| may_reach_quota(node)) else { return Ok(()) };
    // The entry of the last one may never have been logged, or a later leader may have removed it.
    let is_pending = node.table.applied().0 < node.accounts.last_exchange.min(raft.last().index);
    if is_pending { Err(NotLogged::Busy) } else { Ok(()) }
}

/// Returns the gauges of the state and of the disk, as far as they are known.
pub(crate) fn gauges(node: &Node) -> Vec<(String, u64)> {
    let mut gauges = Vec::new();
    if let Some(bytes) = node.state_bytes() {
        gauges.extend([("state_bytes", bytes), ("state_quota_bytes", quota(node).unwrap_or(0))]);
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

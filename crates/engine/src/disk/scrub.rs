//! Paces the scrub, which reads all stored data in the background. So corruption is found while the state is still
//! in memory, and before a restart or a follower needs the data.

use core::time::Duration;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{EntryId, Index, LocalTime};

use crate::node::Node;
use crate::output::Output;

/// The pause after a pass is at least this many times as long as the pass took. So the scrub of a large state
/// or a slow disk is idle most of the time.
const PAUSE_FACTOR: u32 = 4;

/// How fast a server reads its files.
#[derive(Clone, Copy, Debug)]
pub struct ScrubPace {
    /// Bytes of one step.
    pub bytes: u64,
    /// Pause after a step of that size.
    pub interval: Duration,
    /// Pause before the first pass, and shortest pause between two passes.
    pub pause: Duration,
}

/// One step of a pass.
#[derive(Clone, Copy, Debug)]
pub struct ScrubStep {
    /// About how many bytes to read.
    pub bytes: u64,
    /// Last entry and size of the newest snapshot, for a storage that has no scrub of its own.
    pub snapshot: Option<(EntryId, u64)>,
    /// Last durable entry, for the same.
    pub through: Index,
}

/// The progress of the scrub.
#[derive(Debug, Default)]
pub(crate) struct Scrub {
    stage: Stage,
    /// Start of the current pass.
    began: Option<LocalTime>,
    /// Whether the current pass began before a repair, and so knows only files that are gone.
    is_outdated: bool,
    pub(crate) passes: u64,
    pub(crate) bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
enum Stage {
    #[default]
    NotStarted,
    /// The next step is due at this time.
    Pausing(LocalTime),
    Reading,
}

impl Scrub {
    /// Ends the pause, so that the files of a repair are verified while the state is still in memory.
    pub(crate) fn end_pause(&mut self, now: LocalTime) {
        self.is_outdated |= self.began.is_some();
        if !matches!(self.stage, Stage::Reading) {
            self.stage = Stage::Pausing(now);
        }
    }

    /// The step has met corruption, which ends the pass.
    pub(crate) fn on_corruption(&mut self, now: LocalTime) {
        self.began = None;
        self.is_outdated = false;
        self.stage = Stage::Pausing(now);
    }
}

/// Returns the pace, unless the scrub waits. During a repair it would only find the known corruption.
fn pace(node: &Node) -> Option<ScrubPace> {
    let is_sound = node.raft.as_ref()?.repair_until().is_none() && !node.disk.repair.is_pending();
    node.options.scrub.filter(|_| is_sound)
}

/// Asks for the next step, if it is due.
pub(crate) fn on_time(node: &mut Node, newest: Option<&SnapshotMeta>) {
    let (Some(pace), Some(raft)) = (pace(node), &node.raft) else { return };
    let scrub = &mut node.disk.scrub;
    match scrub.stage {
        Stage::NotStarted => scrub.stage = Stage::Pausing(node.now + pace.pause),
        Stage::Pausing(until) if until <= node.now => {
            scrub.stage = Stage::Reading;
            scrub.began.get_or_insert(node.now);
            let snapshot = newest.map(|meta| (meta.last, meta.size));
            let step = ScrubStep { bytes: pace.bytes, snapshot, through: raft.durable_index() };
            node.push(Output::Scrub(step));
        }
        Stage::Pausing(_) | Stage::Reading => {}
    }
}

/// A step has read this many bytes without corruption. Zero ends the pass (D11).
pub(crate) fn on_scrubbed(node: &mut Node, bytes: u64) {
    let Some(pace) = node.options.scrub else { return };
    let scrub = &mut node.disk.scrub;
    scrub.bytes += bytes;
    let pause = if bytes > 0 {
        // A long record makes a step larger than it was asked to be.
        pace.interval.saturating_mul(u32::try_from(bytes.div_ceil(pace.bytes)).unwrap_or(u32::MAX))
    } else if core::mem::take(&mut scrub.is_outdated) {
        scrub.began = None;
        Duration::ZERO
    } else {
        scrub.passes += 1;
        node.disk.repair.on_clean_pass();
        let took = scrub.began.take().map_or(Duration::ZERO, |began| node.now.since(began));
        pace.pause.max(took * PAUSE_FACTOR)
    };
    scrub.stage = Stage::Pausing(node.now + pause);
}

pub(crate) fn next_deadline(node: &Node) -> Option<LocalTime> {
    let Stage::Pausing(until) = node.disk.scrub.stage else { return None };
    pace(node).map(|_| until)
}

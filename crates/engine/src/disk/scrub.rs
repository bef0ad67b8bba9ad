//! Schedules the *scrub*, which reads all stored data in the background to check it for corruption (D11).
//!
//! The goal is to find corruption while the state is still in memory, before a restart or a follower needs
//! the data. A *pass* reads everything once, in small *steps*.

use core::time::Duration;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{EntryId, Index, LocalTime};

use crate::node::Node;
use crate::output::Output;

/// The pause after a pass is at least this many times as long as the pass took. This keeps the scrub idle
/// most of the time, even with a large state or a slow disk.
const PAUSE_FACTOR: u32 = 4;

/// How fast a server reads its files to check them for corruption.
#[derive(Clone, Copy, Debug)]
pub struct ScrubPace {
    /// The number of bytes to read in one step.
    pub bytes: u64,
    /// The pause after a step that read `bytes` bytes.
    pub interval: Duration,
    /// The pause before the first pass, and the minimum pause between two passes.
    pub pause: Duration,
}

/// A request to perform one step of a scrub pass.
#[derive(Clone, Copy, Debug)]
pub struct ScrubStep {
    /// The approximate number of bytes to read.
    pub bytes: u64,
    /// The last entry and the size of the newest snapshot. This is needed only if the storage backend doesn't
    /// implement scrubbing itself.
    pub snapshot: Option<(EntryId, u64)>,
    /// The index of the last durable entry. Like `snapshot`, this is needed only if the storage backend
    /// doesn't implement scrubbing itself.
    pub through: Index,
}

/// The progress of the scrub.
#[derive(Debug, Default)]
pub(crate) struct Scrub {
    stage: Stage,
    /// When the current pass started.
    began: Option<LocalTime>,
    /// Whether the current pass started before the last repair, and therefore covers only files that were
    /// since removed.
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
    /// Resumes the scrub immediately after a repair, so that the new files are verified while the state is
    /// still in memory.
    pub(crate) fn end_pause(&mut self, now: LocalTime) {
        self.is_outdated |= self.began.is_some();
        if !matches!(self.stage, Stage::Reading) {
            self.stage = Stage::Pausing(now);
        }
    }

    /// Abandons the current pass because a step found corruption.
    pub(crate) fn on_corruption(&mut self, now: LocalTime) {
        self.began = None;
        self.is_outdated = false;
        self.stage = Stage::Pausing(now);
    }
}

/// Returns the scrub's pace, or `None` if the scrub shouldn't run now. It is paused during a repair, because
/// it would only find the known corruption again.
fn pace(node: &Node) -> Option<ScrubPace> {
    let is_sound = node.raft.as_ref()?.repair_until().is_none() && !node.disk.repair.is_pending();
    node.options.scrub.filter(|_| is_sound)
}

/// Requests the next step if it is due.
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

/// Handles a step that read `bytes` bytes and found no corruption. Zero means that the pass is complete
/// (D11).
pub(crate) fn on_scrubbed(node: &mut Node, bytes: u64) {
    let Some(pace) = node.options.scrub else { return };
    let scrub = &mut node.disk.scrub;
    scrub.bytes += bytes;
    let pause = if bytes > 0 {
        // A large record can make a step read more than requested, so scale the pause to match.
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

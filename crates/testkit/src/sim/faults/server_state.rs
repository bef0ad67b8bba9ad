//! Tracks the faults that currently affect one server, and those that are waiting for a trigger.

use atomix_protocol::Index;

use crate::sim::checks::damage_repair::ScrubRecord;
use crate::sim::devices::corruption::{FileKind, StrayWrite};
use crate::sim::devices::disk::Image;
use crate::sim::devices::file::ByteDamage;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::faults::Class;
use crate::sim::faults::slow_calls::SlowCalls;
use crate::sim::nodes::storage_threads::{LANES, WriteKind};
use crate::sim::run::random::Random;
use crate::sim::run::settings::Time;

/// A planned crash.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedCrash {
    pub(crate) class: Class,
    /// The process crashes during such a write.
    pub(crate) moment: WriteKind,
    pub(crate) loss: CrashKind,
    /// Whether the machine no longer answers.
    pub(crate) silent: bool,
    /// Duration of the downtime.
    pub(crate) down: Time,
    pub(crate) seed: u64,
}

/// Planned and current faults of a server.
#[derive(Debug, Default)]
pub(crate) struct ServerFaults {
    /// How long the calls of resources take, and the draws for that.
    pub(crate) calls: Option<(SlowCalls, Random)>,
    /// The next disk call that the class names fails, and this crash follows.
    pub(crate) failing: Option<PlannedCrash>,
    /// Whether the disk has failed. The process does not write any more and will stop.
    pub(crate) broken: bool,
    /// The state machine panics at the first entry after this index.
    pub(crate) panics: Option<(Index, PlannedCrash)>,
    /// Slowdown factor of each storage thread, if it is slow.
    pub(crate) lanes: [Option<u64>; LANES],
    /// Additional time of each sync of the log's thread.
    pub(crate) sync: Time,
    /// Number of active faults that prevent new files.
    pub(crate) shortages: u32,
    /// Number of logged bytes after which the next process takes snapshots.
    pub(crate) snapshots: Option<u64>,
    /// Whether the running process takes frequent snapshots.
    pub(crate) snaps: bool,
    /// Whether the boot clock has restarted and the server has not led since.
    pub(crate) rebooted: bool,
}

impl ServerFaults {
    /// The process has ended, and with it its planned faults.
    pub(crate) fn gone(&mut self) {
        self.failing = None;
        self.panics = None;
        self.broken = false;
        self.snaps = false;
    }

    /// Returns the number of logged bytes after which the new process takes snapshots.
    pub(crate) fn snapshot_bytes(&mut self, usual: u64) -> u64 {
        self.snaps = self.snapshots.is_some();
        self.snapshots.take().unwrap_or(usual)
    }
}

/// Planned and existing corruption of a server's disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskDamage {
    /// The next write to such a file will go wrong. The process ends this much later.
    pub(crate) astray: Option<(StrayWrite, Time)>,
    /// Data will be corrupted right before a server reads it.
    pub(crate) brittle: Option<PlannedReadDamage>,
    /// Seed of the faults that follow the next start.
    pub(crate) relapse: Option<u64>,
    /// Both copies of the manifest are corrupt, so the next start may fail.
    pub(crate) amnesia: bool,
    /// A segment of the log is missing.
    pub(crate) gap: bool,
    /// A copy of the manifest is corrupt.
    pub(crate) manifest: bool,
    /// Whether this disk was ever corrupted, or has failed a read.
    pub(crate) ever: bool,
    pub(crate) scrub: ScrubRecord,
    /// The disk has too little room, and the server has not noticed yet.
    pub(crate) filled: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedReadDamage {
    pub(crate) class: Class,
    pub(crate) part: FileKind,
    pub(crate) harm: ByteDamage,
    pub(crate) down: Time,
    pub(crate) seed: u64,
}

/// State of a server with another cluster's directory.
#[derive(Debug)]
pub(crate) struct ForeignDirectory {
    pub(crate) own: Image,
    /// Whether the server has noticed the error and stopped.
    pub(crate) stopped: bool,
}

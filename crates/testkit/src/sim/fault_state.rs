//! What is wrong with a server, and what will go wrong with it next.

use atomix_protocol::Index;

use super::decay::{Part, Stray};
use super::disk::Image;
use super::faults::Class;
use super::file::Harm;
use super::loss::Loss;
use super::settings::Time;
use super::storage::{LANES, Moment};

/// A planned crash.
#[derive(Clone, Copy, Debug)]
pub(super) struct Armed {
    pub(super) class: Class,
    /// The process crashes during such a write.
    pub(super) moment: Moment,
    pub(super) loss: Loss,
    /// Whether the machine no longer answers.
    pub(super) silent: bool,
    /// Duration of the downtime.
    pub(super) down: Time,
    pub(super) seed: u64,
}

/// Planned and current faults of a server.
#[derive(Debug, Default)]
pub(super) struct ServerFaults {
    /// The next disk call that the class names fails, and this crash follows.
    pub(super) failing: Option<Armed>,
    /// Whether the disk has failed. The process does not write any more and will stop.
    pub(super) broken: bool,
    /// The state machine panics at the first entry after this index.
    pub(super) panics: Option<(Index, Armed)>,
    /// Slowdown factor of each storage thread, if it is slow.
    pub(super) lanes: [Option<u64>; LANES],
    /// Number of active faults that prevent new files.
    pub(super) shortages: u32,
    /// Number of logged bytes after which the next process takes snapshots.
    pub(super) snapshots: Option<u64>,
    /// Whether the running process takes frequent snapshots.
    pub(super) snaps: bool,
    /// Whether the boot clock has restarted and the server has not led since.
    pub(super) rebooted: bool,
}

impl ServerFaults {
    /// The process has ended, and with it its planned faults.
    pub(super) fn gone(&mut self) {
        (self.failing, self.panics) = (None, None);
        (self.broken, self.snaps) = (false, false);
    }

    /// Returns the number of logged bytes after which the new process takes snapshots.
    pub(super) fn snapshot_bytes(&mut self, usual: u64) -> u64 {
        self.snaps = self.snapshots.is_some();
        self.snapshots.take().unwrap_or(usual)
    }
}

/// Planned and existing damage of a server's disk.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskDamage {
    /// The next write to such a file will go wrong. The process ends this much later.
    pub(super) astray: Option<(Stray, Time)>,
    /// Data will be damaged right before a server reads it.
    pub(super) brittle: Option<Brittle>,
    /// Seed of the faults that follow the next start.
    pub(super) relapse: Option<u64>,
    /// Both copies of the manifest are damaged, so the next start may fail.
    pub(super) amnesia: bool,
    /// A segment of the log is missing.
    pub(super) gap: bool,
    /// A copy of the manifest is damaged.
    pub(super) manifest: bool,
    /// The disk has too little room, and the server has not noticed yet.
    pub(super) filled: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Brittle {
    pub(super) class: Class,
    pub(super) part: Part,
    pub(super) harm: Harm,
    pub(super) down: Time,
    pub(super) seed: u64,
}

/// State of a server with another cluster's directory.
#[derive(Debug)]
pub(super) struct Foreign {
    pub(super) own: Image,
    /// Whether the server has noticed the error and stopped.
    pub(super) stopped: bool,
}

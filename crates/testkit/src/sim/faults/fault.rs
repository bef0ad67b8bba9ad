//! The types that describe an individual fault, as it appears in a plan.

use serde::{Deserialize, Serialize};

use super::Class;
use super::slow_calls::SlowCalls;
use crate::sim::devices::corruption::{DamageTime, FileKind, FilePosition, LiveDamage, WriteError};
use crate::sim::devices::file::ByteDamage;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::nodes::storage_threads::WriteKind;
use crate::sim::run::settings::Time;

/// The victim of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Target {
    Server(usize),
    /// The leader at the time of the fault. Without a leader, this server.
    Leader(usize),
}

/// Shape of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Shape {
    /// One server is alone.
    Isolate,
    /// There are two sides.
    Split,
    /// The victim and a few others are cut off, without a majority. Later, one of them is cut off alone, and
    /// the leader of the rest is paused.
    Moving,
    /// All messages of the victim are lost.
    Mute,
    /// All messages to the victim are lost.
    Deaf,
    /// Some links are cut, each in one direction.
    Directed,
    /// Some pairs are cut.
    Pairs,
    /// There are two sides, and the victim reaches both.
    Bridge,
    /// Each server reaches only its neighbours. If possible, they are a majority with it.
    Ring,
}

/// A fault. It `lasts` for a time, or a process is `down` for a time. All times are in microseconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Fault {
    /// Links are cut.
    Cut { shape: Shape, victim: Target, with_clients: bool, lasts: Time },
    /// Connections of a server break.
    Reset { victim: Target, half_open: bool },
    /// A link stalls.
    Clog { victim: Target, lasts: Time },
    /// All links of a server are slower.
    Slow { victim: Target, extra: Time, lasts: Time },
    /// A process crashes. If `armed`, it does so during its next write.
    Crash { victim: Target, loss: CrashKind, silent: bool, armed: bool, down: Time },
    /// All processes die.
    CrashAll { loss: CrashKind, down: Time, stagger: Time },
    /// A process is paused. If `machine`, its disk is too.
    Pause { victim: Target, machine: bool, lasts: Time },
    /// The speed of a clock changes.
    Drift { victim: Target, rate: f64 },
    /// A server restarts with an empty directory.
    Wipe { victim: Target, down: Time },
    /// A process starts with the data directory of a server of another cluster.
    Exchange { victim: Target, lasts: Time, down: Time },
    /// A process ends and starts again.
    Restart { victim: Target, how: Restart, down: Time },
    /// A disk works badly, but loses nothing.
    Disk { victim: Target, how: DiskFault, lasts: Time },
    /// All disks work badly in the same way.
    AllDisks { how: DiskFault, lasts: Time },
    /// The code of resources takes time: at one server, or at all.
    Calls { victim: Option<Target>, how: SlowCalls, lasts: Time },
    /// A disk loses data. If the process goes on running, `down` is the time until it ends.
    Damage { victim: Target, how: Damage, down: Time },
    /// A client fails.
    Client { client: usize, how: ClientFault },
}

/// The cause of a restart, or what the restart changes.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Restart {
    /// The process crashes during its next write of this kind.
    CrashAt { moment: WriteKind, loss: CrashKind, silent: bool },
    /// The next disk call that the class names fails, and the process stops.
    Fail { loss: CrashKind },
    /// The state machine panics at the next entry.
    Panic,
    /// The next process takes a snapshot after each such number of logged bytes.
    Snapshots { bytes: u64 },
    /// The machine restarts, and its clock begins at this value.
    Reboot { shown: Time },
    /// The server gets a higher term.
    Inflate { terms: u64 },
    /// The server is upgraded. If it has the newest version, the next server is.
    Upgrade,
    /// The server is downgraded to a version with these numbers of operations.
    Downgrade { map: u16, lock: u16 },
}

/// How a disk works badly.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum DiskFault {
    /// No task completes.
    Hang,
    /// All storage threads are slower by a factor.
    Slow { slower: u64 },
    /// Each sync of the log's thread takes this much longer. Term and vote need two.
    Throttle { sync: Time },
    /// One storage thread is slower than the others.
    Lane { lane: usize, slower: u64 },
    /// The process can't open more files.
    Shortage,
    /// There is room only for this number of further bytes.
    Fill { more: u64 },
}

/// How a disk loses data.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Damage {
    /// A file is corrupt.
    Rot { part: FileKind, harm: ByteDamage, when: DamageTime, loss: CrashKind },
    /// A file is corrupt while its server runs, and the server must repair it without a restart.
    InUse { part: FileKind, harm: LiveDamage },
    /// Both copies of the manifest are corrupt during a downtime.
    Amnesia { harm: ByteDamage },
    /// A file is lost during a downtime.
    Lose { part: FileKind, which: FilePosition, loss: CrashKind },
    /// The next write to such a file goes wrong.
    Astray { part: FileKind, way: WriteError },
}

/// How a client fails.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum ClientFault {
    /// Its connections break.
    Cut,
    /// Its process is killed.
    Kill { down: Time },
    /// The client is paused. In half of the cases, a client that holds a lock is paused instead.
    Pause { lasts: Time },
    /// The client is paused. The leader is lost when the session is about to expire.
    NearExpiry { after: Time, lasts: Time },
}

/// A fault with its time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PlannedFault {
    pub(crate) at: Time,
    pub(crate) class: Class,
    /// Seed of all random decisions during the fault. So a fault does not influence others.
    pub(crate) seed: u64,
    pub(crate) fault: Fault,
}

impl Fault {
    /// A process crashes.
    pub(crate) fn kill(server: usize, loss: CrashKind, down: Time) -> Fault {
        Fault::Crash { victim: Target::Server(server), loss, silent: false, armed: false, down }
    }

    /// A server is cut off from all others.
    pub(crate) fn isolate(server: usize, lasts: Time) -> Fault {
        Fault::Cut { shape: Shape::Isolate, victim: Target::Server(server), with_clients: false, lasts }
    }

    /// A process is paused. If `machine`, its disk is too.
    pub(crate) fn pause(server: usize, machine: bool, lasts: Time) -> Fault {
        Fault::Pause { victim: Target::Server(server), machine, lasts }
    }

    /// Returns the same fault with half its duration. Returns `None` if it has none.
    pub(crate) fn shorter(&self) -> Option<Fault> {
        let text = ron::to_string(self).ok()?;
        let field = |name: &str| text.split(['(', ',', ')']).find(|field| field.starts_with(name));
        let span = field("lasts:").or_else(|| field("down:"))?;
        let (name, time) = span.split_once(':')?;
        ron::from_str(&text.replace(span, &format!("{name}:{}", time.parse::<Time>().ok()? / 2))).ok()
    }
}

//! Table of the fault classes.

use serde::{Deserialize, Serialize};

use super::super::profile::Profile;

/// Profiles that have a class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Both,
    Full,
    Core,
}

/// How a class of faults occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    /// Single faults at certain times.
    Single,
    /// All the time, with a probability.
    Rate,
}

macro_rules! classes {
    ($($(#[$meta:meta])* $name:ident $words:literal $place:ident $way:ident;)*) => {
        /// A class of faults.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Class {
            $($(#[$meta])* $name,)*
        }

        impl Class {
            /// All classes.
            pub const ALL: [Class; [$(Class::$name),*].len()] = [$(Class::$name),*];

            /// Name, description, profiles and way of each class.
            const TABLE: &[(&str, &str, Place, Way)] =
                &[$((stringify!($name), $words, Place::$place, Way::$way)),*];
        }
    };
}

// New classes can be added anywhere. Each class draws from random streams that depend only on its name.
classes! {
    /// Lost, delayed and reordered messages.
    N1 "loss, delay, reordering" Both Rate;
    /// Duplicate and very late messages. Links of whole servers keep the order, so there only events are repeated.
    N2 "duplicates, late messages" Both Rate;
    /// Symmetric partitions. One server is isolated, or the cluster is split.
    N3 "symmetric partitions" Both Single;
    /// One-way partitions.
    N4 "one-way partitions" Both Single;
    /// Partial partitions. A few pairs of servers are cut, and others reach both.
    N5 "partial partitions" Both Single;
    /// Partitions in which one server reaches both sides, or each server reaches only its neighbours.
    N6 "bridges and rings" Both Single;
    /// Connections break and lose messages. Sometimes only one end notices.
    N9 "resets, half-open links" Both Single;
    /// A connection stalls and later delivers all messages at once.
    N10 "stalled links" Both Single;
    /// A server process is killed and restarted.
    P1 "process killed" Both Single;
    /// A server is killed again during its recovery.
    P2 "killed while recovering" Both Rate;
    /// A server process is paused while time goes on.
    P3 "process paused" Both Single;
    /// All servers are killed or lose power at once.
    P9 "whole cluster down" Both Single;
    /// A server loses power and its unsynced writes.
    D1 "power cut, unsynced lost" Both Single;
    /// Writes are torn at a sector or a byte.
    D2 "torn writes" Both Rate;
    /// Slow and hung disks.
    D13 "slow and hung disks" Both Single;
    /// Clocks drift against each other.
    C2 "clock drift" Both Single;
    /// A machine is suspended with its disk.
    C3 "machine suspended" Both Single;
    /// A server restarts with an empty directory.
    M13 "directory wiped" Both Single;
    /// Servers start late while the cluster forms.
    Late "late at bootstrap" Full Rate;
    /// A client's connections break, so replies are lost and commands repeated.
    S1 "client links cut" Full Single;
    /// A client is killed, so its session must expire.
    S7 "client killed" Full Single;
    /// A client is paused for longer than its session timeout.
    S8 "client paused" Full Single;
    /// A leader is lost while it expires a session.
    S9 "leader gone during an expiry" Full Rate;
    /// A leader is lost right after it has sent a snapshot, while sessions are open.
    S2 "failover behind a snapshot" Full Rate;
    /// A connection breaks between pipelined commands.
    S6 "pipelined commands cut" Full Rate;
    /// A client restarts with the same id and takes over its old session.
    S10 "client back under its name" Full Rate;
    /// A connection breaks after an event.
    S11 "event under way cut" Full Rate;
    /// A leader is paused while it confirms a read.
    S15 "leader asleep in a read round" Full Rate;
    /// A server that a client reads from receives no messages.
    S16 "reads from a server left behind" Full Rate;
    /// Users take their events too slowly.
    S18 "slow consumer" Full Rate;
    /// A session with very many watches ends.
    S19 "session with very much ends" Full Rate;
    /// A client is lost while it waits for a lock or cancels a request.
    S20 "waiting client gone" Full Rate;
    /// Late and duplicate replies to pre-votes.
    N8 "late and doubled pre-vote replies" Core Rate;
    /// A server of another cluster answers at a member's address.
    N12 "another cluster at a member's address" Full Rate;
    /// A configuration change right after an election.
    M1 "change right after an election" Core Rate;
    /// A leader is lost during a configuration change.
    M3 "leader gone in the middle of a change" Both Rate;
    /// A leader is removed.
    M4 "leader removed" Both Rate;
    /// A leader is cut off right after it has begun a change, so the change is rolled back.
    M5 "change cut off at its beginning" Core Rate;
    /// Voters are lost while there are learners, which must not count for a quorum.
    M7 "voters gone while there are learners" Both Rate;
    /// A stopped server is added.
    M8 "server added that is down" Both Rate;
    /// A transfer of a snapshot is interrupted, or its sender changes.
    M9 "snapshot transfer interrupted" Both Rate;
    /// A server is lost or paused while it receives a snapshot.
    M10 "faults while installing" Both Rate;
    /// The log grows during a transfer of a snapshot, and is compacted right after it.
    M11 "log outgrown during a transfer" Both Rate;
    /// A removed server restarts with its old directory.
    M14 "removed server comes back" Both Rate;
    /// Leadership is transferred to a server that is cut off or lost.
    M15 "hand-over to one who can't" Both Rate;
    /// Late and duplicate TimeoutNow messages.
    M16 "TimeoutNow late and twice" Core Rate;
    /// An even number of voters.
    M17 "even numbers of voters" Both Rate;
    /// Another process uses the identity of a running member.
    O2 "another process with a member's identity" Full Rate;
    /// Servers restart one by one. Each hands over leadership before.
    U2 "rolling restart with hand-over" Both Rate;
    /// A server is upgraded while others have an earlier version.
    U1 "two versions in one cluster" Full Single;
    /// A server is downgraded.
    U3 "back to an earlier version" Full Single;
    /// A server restarts with its data at another address.
    U4 "server moves to another address" Full Rate;
    /// A server restarts with a much higher term.
    N7 "back with a far greater term" Both Single;
    /// The links of a follower are slow while logs are compacted.
    N11 "slow follower, compaction" Both Single;
    /// The state machine of one server panics. The server restarts.
    P4 "state machine panics" Both Single;
    /// A server takes snapshots all the time, also while it installs one.
    P6 "own snapshots all the time" Both Single;
    /// The storage threads complete their tasks in another order.
    P7 "storage threads out of order" Both Single;
    /// After a power cut, unsynced new files contain old data.
    D3 "recycled blocks in new files" Both Rate;
    /// A sync fails, and the server stops. The unsynced data is only in memory, or lost.
    D9 "sync fails" Both Single;
    /// A leader can't write entries that it has already sent.
    D10 "leader's write fails" Both Single;
    /// A server can't store its vote.
    D11 "vote can't be kept" Both Single;
    /// A server can't read its log or a snapshot for another server.
    D14 "read fails" Both Single;
    /// A bit or a sector of the log or its mark is damaged.
    D4 "rotten log" Both Single;
    /// A snapshot is damaged.
    D5 "rotten snapshot" Both Single;
    /// A write is lost, misplaced or incomplete.
    D6 "misdirected, lost and partial writes" Both Single;
    /// One copy of the manifest is damaged, sometimes both. Without a whole copy, the server has no vote and joins
    /// again.
    D7 "rotten manifest" Both Single;
    /// A file is missing.
    D8 "lost file" Both Single;
    /// A disk is full for a while.
    D12 "disk full" Both Single;
    /// A data directory is removed while its server runs.
    D17 "data directory lost" Both Single;
    /// A server can't open more files.
    D18 "no descriptors left" Both Single;
    /// A server gets the data directory of another cluster.
    D16 "directory of another cluster" Full Single;
    /// A server crashes while it begins a segment, compacts, renames or publishes.
    D15 "down in a roll, compaction, rename" Both Single;
    /// Boot clocks restart, so the clock of a new leader is far behind.
    C4 "leader with a clock far behind" Both Single;
    /// The leader changes right before sessions expire.
    C5 "leader change before an expiry" Full Single;
    /// All election timeouts are almost equal.
    C6 "almost equal election timeouts" Both Rate;
    /// Truncated, joined and damaged frames.
    X2 "frames cut, glued, damaged" Both Rate;
    /// A process pretends to be a stopped member and sends invalid messages.
    X3 "hostile peer" Both Rate;
}

impl Class {
    /// Name in plans and in `docs/testing.md`.
    #[must_use]
    pub const fn row(self) -> &'static str {
        Class::TABLE[self as usize].0
    }

    /// Description.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        Class::TABLE[self as usize].1
    }

    /// Whether the class exists in a profile.
    #[must_use]
    pub fn is_in(self, profile: Profile) -> bool {
        let (_, _, place, _) = Class::TABLE[self as usize];
        matches!(
            (place, profile),
            (Place::Both, _) | (Place::Full, Profile::Full) | (Place::Core, Profile::Core)
        )
    }

    /// Whether the class occurs all the time.
    pub(in crate::sim) fn is_constant(self) -> bool {
        matches!(Class::TABLE[self as usize], (.., Way::Rate))
    }

    /// Key of the random streams. It is the FNV-1a hash of the name.
    pub(in crate::sim) fn key(self) -> u64 {
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01B3);
        self.row().bytes().fold(0xCBF2_9CE4_8422_2325, step)
    }
}

//! Table of the fault classes.

use serde::{Deserialize, Serialize};

use crate::sim::run::profile::{BOTH, CORE, FULL, Profile};

/// How a class of faults occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    /// Single faults at certain times.
    Single,
    /// All the time, with a probability.
    Rate,
}

macro_rules! classes {
    ($($(#[$meta:meta])* $name:ident $words:literal $profiles:ident $way:ident;)*) => {
        /// A class of faults. Plans and `docs/internals/testing.md` use the names of the variants.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Class {
            $($(#[$meta])* $name,)*
        }

        impl Class {
            /// All classes.
            pub const ALL: [Class; [$(Class::$name),*].len()] = [$(Class::$name),*];

            /// Description, profiles and way of each class.
            const TABLE: &[(&str, &[Profile], Way)] = &[$(($words, $profiles, Way::$way)),*];
        }
    };
}

// New classes can be added anywhere. Each class draws from random streams that depend only on its name.
classes! {
    /// Lost, delayed and reordered messages.
    N1 "loss, delay, reordering" BOTH Rate;
    /// Duplicate and very late messages. Links of whole servers keep the order, so there only events are
    /// repeated.
    N2 "duplicates, late messages" BOTH Rate;
    /// Symmetric partitions. One server is isolated, or the cluster is split.
    N3 "symmetric partitions" BOTH Single;
    /// One-way partitions.
    N4 "one-way partitions" BOTH Single;
    /// Partial partitions. A few pairs of servers are cut, and others reach both.
    N5 "partial partitions" BOTH Single;
    /// Partitions in which one server reaches both sides, or each server reaches only its neighbours.
    N6 "bridges and rings" BOTH Single;
    /// Connections break and lose messages. Sometimes only one end notices.
    N9 "resets, half-open links" BOTH Single;
    /// A connection stalls and later delivers all messages at once.
    N10 "stalled links" BOTH Single;
    /// A server process is killed and restarted.
    P1 "process killed" BOTH Single;
    /// A server is killed again during its recovery.
    P2 "killed while recovering" BOTH Rate;
    /// A server process is paused while time goes on.
    P3 "process paused" BOTH Single;
    /// All servers are killed or lose power at once.
    P9 "whole cluster down" BOTH Single;
    /// A server loses power and its unsynced writes.
    D1 "power cut, unsynced lost" BOTH Single;
    /// Writes are torn at a sector or a byte.
    D2 "torn writes" BOTH Rate;
    /// Slow and hung disks.
    D13 "slow and hung disks" BOTH Single;
    /// Clocks drift against each other.
    C2 "clock drift" BOTH Single;
    /// A machine is suspended with its disk.
    C3 "machine suspended" BOTH Single;
    /// A server restarts with an empty directory.
    M13 "directory wiped" BOTH Single;
    /// Servers start late while the cluster forms.
    Late "late at bootstrap" FULL Rate;
    /// A client's connections break, so replies are lost and commands repeated.
    S1 "client links cut" FULL Single;
    /// A client is killed, so its session must expire.
    S7 "client killed" FULL Single;
    /// A client is paused for longer than its session timeout.
    S8 "client paused" FULL Single;
    /// A leader is lost while it expires a session.
    S9 "leader gone during an expiry" FULL Rate;
    /// A leader is lost right after it has sent a snapshot, while sessions are open.
    S2 "failover behind a snapshot" FULL Rate;
    /// A connection breaks between pipelined commands.
    S6 "pipelined commands cut" FULL Rate;
    /// A client restarts with the same id and takes over its old session.
    S10 "client back under its name" FULL Rate;
    /// A connection breaks after an event.
    S11 "event under way cut" FULL Rate;
    /// A leader is paused while it confirms a read.
    S15 "leader asleep in a read round" FULL Rate;
    /// A server that a client reads from receives no messages.
    S16 "reads from a server left behind" FULL Rate;
    /// Users take their events too slowly.
    S18 "slow consumer" FULL Rate;
    /// A session with very many watches ends.
    S19 "session with very much ends" FULL Rate;
    /// A client is lost while it waits for a lock or cancels a request.
    S20 "waiting client gone" FULL Rate;
    /// Late and duplicate replies to pre-votes.
    N8 "late and doubled pre-vote replies" CORE Rate;
    /// A server of another cluster answers at a member's address.
    N12 "another cluster at a member's address" FULL Rate;
    /// A configuration change right after an election.
    M1 "change right after an election" CORE Rate;
    /// A leader is lost during a configuration change.
    M3 "leader gone in the middle of a change" BOTH Rate;
    /// A leader is removed.
    M4 "leader removed" BOTH Rate;
    /// A leader is cut off right after it has begun a change, so the change is rolled back.
    M5 "change cut off at its beginning" CORE Rate;
    /// Voters are lost while there are learners, which must not count for a quorum.
    M7 "voters gone while there are learners" BOTH Rate;
    /// A stopped server is added.
    M8 "server added that is down" BOTH Rate;
    /// A transfer of a snapshot is interrupted, or its sender changes.
    M9 "snapshot transfer interrupted" BOTH Rate;
    /// A server is lost or paused while it receives a snapshot.
    M10 "faults while installing" BOTH Rate;
    /// The log grows during a transfer of a snapshot, and is compacted right after it.
    M11 "log outgrown during a transfer" BOTH Rate;
    /// A removed server restarts with its old directory.
    M14 "removed server comes back" BOTH Rate;
    /// Leadership is transferred to a server that is cut off or lost.
    M15 "hand-over to one who can't" BOTH Rate;
    /// Late and duplicate TimeoutNow messages.
    M16 "TimeoutNow late and twice" CORE Rate;
    /// An even number of voters.
    M17 "even numbers of voters" BOTH Rate;
    /// Another process uses the identity of a running member.
    O2 "another process with a member's identity" FULL Rate;
    /// Servers restart one by one. Each hands over leadership before.
    U2 "rolling restart with hand-over" BOTH Rate;
    /// A server is upgraded while others have an earlier version.
    U1 "two versions in one cluster" FULL Single;
    /// A server is downgraded.
    U3 "back to an earlier version" FULL Single;
    /// A server restarts with its data at another address.
    U4 "server moves to another address" FULL Rate;
    /// A server restarts with a much higher term.
    N7 "back with a far greater term" BOTH Single;
    /// The links of a follower are slow while logs are compacted.
    N11 "slow follower, compaction" BOTH Single;
    /// The state machine of one server panics. The server restarts.
    P4 "state machine panics" BOTH Single;
    /// A server takes snapshots all the time, also while it installs one.
    P6 "own snapshots all the time" BOTH Single;
    /// The storage threads complete their tasks in another order.
    P7 "storage threads out of order" BOTH Single;
    /// After a power cut, unsynced new files contain old data.
    D3 "recycled blocks in new files" BOTH Rate;
    /// A sync fails, and the server stops. The unsynced data is only in memory, or lost.
    D9 "sync fails" BOTH Single;
    /// A leader can't write entries that it has already sent.
    D10 "leader's write fails" BOTH Single;
    /// A server can't store its vote.
    D11 "vote can't be kept" BOTH Single;
    /// A server can't read its log or a snapshot for another server.
    D14 "read fails" BOTH Single;
    /// A bit or a sector of the log or its mark is damaged.
    D4 "rotten log" BOTH Single;
    /// A snapshot is damaged.
    D5 "rotten snapshot" BOTH Single;
    /// A write is lost, misplaced or incomplete.
    D6 "misdirected, lost and partial writes" BOTH Single;
    /// One copy of the manifest is damaged, sometimes both. Without a whole copy, the server has no vote and
    /// joins again.
    D7 "rotten manifest" BOTH Single;
    /// A file is missing.
    D8 "lost file" BOTH Single;
    /// A disk is full for a while.
    D12 "disk full" BOTH Single;
    /// A data directory is removed while its server runs.
    D17 "data directory lost" BOTH Single;
    /// A server can't open more files.
    D18 "no descriptors left" BOTH Single;
    /// A server gets the data directory of another cluster.
    D16 "directory of another cluster" FULL Single;
    /// A server crashes while it begins a segment, compacts, renames or publishes.
    D15 "down in a roll, compaction, rename" BOTH Single;
    /// Boot clocks restart, so the clock of a new leader is far behind.
    C4 "leader with a clock far behind" BOTH Single;
    /// The leader changes right before sessions expire.
    C5 "leader change before an expiry" FULL Single;
    /// All election timeouts are almost equal.
    C6 "almost equal election timeouts" BOTH Rate;
    /// Truncated, joined and damaged frames.
    X2 "frames cut, glued, damaged" BOTH Rate;
    /// A process pretends to be a stopped member and sends invalid messages.
    X3 "hostile peer" BOTH Rate;
}

impl Class {
    /// Description.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        Class::TABLE[self as usize].0
    }

    /// Whether the class exists in a profile.
    #[must_use]
    pub fn is_in(self, profile: Profile) -> bool {
        let (_, profiles, _) = Class::TABLE[self as usize];
        profiles.contains(&profile)
    }

    /// Whether the class occurs all the time.
    pub(crate) fn is_constant(self) -> bool {
        matches!(Class::TABLE[self as usize], (.., Way::Rate))
    }

    /// Key of the random streams. It is the FNV-1a hash of the name.
    pub(crate) fn key(self) -> u64 {
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01B3);
        format!("{self:?}").bytes().fold(0xCBF2_9CE4_8422_2325, step)
    }
}

//! The classes of faults, along with the profiles in which each one can occur.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::sim::run::profile::{BOTH, CORE, FULL, Profile};

/// How a class of faults occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Frequency {
    /// Single faults at certain times.
    Single,
    /// All the time, with a probability.
    Rate,
}

macro_rules! classes {
    ($($(#[$meta:meta])* $name:ident $key:literal $words:literal $profiles:ident $way:ident;)*) => {
        /// A class of faults that the simulator can inject. Traces, plans and the `--without` flag refer to a
        /// class by its variant's name.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Class {
            $($(#[$meta])* #[serde(alias = $key)] $name,)*
        }

        impl Class {
            /// All classes.
            pub const ALL: [Class; [$(Class::$name),*].len()] = [$(Class::$name),*];

            /// Name and key of each class.
            const NAMES: &[(&str, &str)] = &[$((stringify!($name), $key)),*];

            /// Description, profiles and frequency of each class.
            const TABLE: &[(&str, &[Profile], Frequency)] = &[$(($words, $profiles, Frequency::$way)),*];
        }
    };
}

// Each line has a name, a key, a description, the profiles and the frequency. New classes can be added
// anywhere. The random streams of a class depend only on its key, so a key must be unique and never change.
// Plans may name a class by its key.
classes! {
    /// Lost, delayed and reordered messages.
    MessageLoss "N1" "loss, delay, reordering" BOTH Rate;
    /// Duplicate and very late messages. Links of whole servers keep the order, so there only events are
    /// repeated.
    MessageDuplication "N2" "duplicates, late messages" BOTH Rate;
    /// Symmetric partitions. One server is isolated, or the cluster is split.
    SymmetricPartition "N3" "symmetric partitions" BOTH Single;
    /// One-way partitions.
    OneWayPartition "N4" "one-way partitions" BOTH Single;
    /// Partial partitions. A few pairs of servers are cut, and others reach both.
    PartialPartition "N5" "partial partitions" BOTH Single;
    /// Partitions in which one server reaches both sides, or each server reaches only its neighbours.
    BridgeOrRing "N6" "bridges and rings" BOTH Single;
    /// Connections break and lose messages. Sometimes only one end notices.
    ConnectionReset "N9" "resets, half-open links" BOTH Single;
    /// A connection stalls and later delivers all messages at once.
    StalledLink "N10" "stalled links" BOTH Single;
    /// A server process is killed and restarted.
    ProcessKill "P1" "process killed" BOTH Single;
    /// A server is killed again during its recovery.
    KillDuringRecovery "P2" "killed while recovering" BOTH Rate;
    /// A server process is paused while time goes on.
    ProcessPause "P3" "process paused" BOTH Single;
    /// All servers are killed or lose power at once.
    ClusterOutage "P9" "whole cluster down" BOTH Single;
    /// A server loses power and its unsynced writes.
    PowerCut "D1" "power cut, unsynced lost" BOTH Single;
    /// Writes are torn at a sector or a byte.
    TornWrite "D2" "torn writes" BOTH Rate;
    /// Slow and hung disks.
    SlowDisk "D13" "slow and hung disks" BOTH Single;
    /// All disks are slow at once.
    AllDisksSlow "D19" "all disks slow" BOTH Single;
    /// After the other faults, some or all disks are slow until the cluster has shown progress.
    LastingSlowDisks "D20" "lasting slow disks" BOTH Rate;
    /// After the other faults, a minority of the disks hangs until the cluster has shown progress.
    LastingHungDisks "D21" "lasting hung disks" BOTH Rate;
    /// Entries take long to apply, at one server or at all.
    SlowApplying "R1" "slow commands and timers" FULL Single;
    /// Queries take long, at one server or at all.
    SlowQueries "R2" "slow queries" FULL Single;
    /// A call of a resource outlasts the server's timeout for it.
    HungResource "R3" "code that does not return" FULL Single;
    /// After the other faults, calls are slow at all servers. They must cost no election and no session.
    LastingSlowCalls "R4" "lasting slow calls" FULL Rate;
    /// Clocks drift against each other.
    ClockDrift "C2" "clock drift" BOTH Single;
    /// A machine is suspended with its disk.
    MachineSuspension "C3" "machine suspended" BOTH Single;
    /// A server restarts with an empty directory.
    DirectoryWipe "M13" "directory wiped" BOTH Single;
    /// Servers start late while the cluster forms.
    LateStart "Late" "late at bootstrap" FULL Rate;
    /// A client's connections break, so replies are lost and commands repeated.
    ClientDisconnection "S1" "client links cut" FULL Single;
    /// A client is killed, so its session must expire.
    ClientKill "S7" "client killed" FULL Single;
    /// A client is paused for longer than its session timeout.
    ClientPause "S8" "client paused" FULL Single;
    /// A leader is lost while it expires a session.
    LeaderLostDuringExpiry "S9" "leader gone during an expiry" FULL Rate;
    /// A leader is lost right after it has sent a snapshot, while sessions are open.
    LeaderLostAfterSnapshot "S2" "failover behind a snapshot" FULL Rate;
    /// A connection breaks between pipelined commands.
    PipelineCut "S6" "pipelined commands cut" FULL Rate;
    /// A client restarts with the same id and takes over its old session.
    SessionTakeover "S10" "client back under its name" FULL Rate;
    /// A connection breaks after an event.
    CutAfterEvent "S11" "event in progress cut" FULL Rate;
    /// A leader is paused while it confirms a read.
    LeaderPausedDuringRead "S15" "leader asleep in a read round" FULL Rate;
    /// A server that a client reads from receives no messages.
    StaleReadServer "S16" "reads from a server left behind" FULL Rate;
    /// Users take their events too slowly.
    SlowConsumer "S18" "slow consumer" FULL Rate;
    /// A session with very many watches ends.
    LargeSessionEnd "S19" "session with many watches ends" FULL Rate;
    /// A client is lost while it waits for a lock or cancels a request.
    WaitingClientLost "S20" "waiting client gone" FULL Rate;
    /// Late and duplicate replies to pre-votes.
    LatePreVoteReply "N8" "late and doubled pre-vote replies" CORE Rate;
    /// A server of another cluster answers at a member's address.
    ForeignClusterPeer "N12" "another cluster at a member's address" FULL Rate;
    /// A configuration change right after an election.
    ChangeAfterElection "M1" "change right after an election" CORE Rate;
    /// A leader is lost during a configuration change.
    LeaderLostDuringChange "M3" "leader gone in the middle of a change" BOTH Rate;
    /// A leader is removed.
    LeaderRemoval "M4" "leader removed" BOTH Rate;
    /// A leader is cut off right after it has begun a change, so the change is rolled back.
    ChangeRollback "M5" "change cut off at its beginning" CORE Rate;
    /// Voters are lost while there are learners, which must not count for a quorum.
    VotersLostWithLearners "M7" "voters gone while there are learners" BOTH Rate;
    /// A voter is lost right before an operator asks for a change that may need it.
    VoterLostBeforeChange "M18" "voter gone right before a change" FULL Rate;
    /// A stopped server is added.
    NewMemberDown "M8" "server added that is down" BOTH Rate;
    /// A transfer of a snapshot is interrupted, or its sender changes.
    SnapshotTransferCut "M9" "snapshot transfer interrupted" BOTH Rate;
    /// A server is lost or paused while it receives a snapshot.
    FaultDuringInstall "M10" "faults while installing" BOTH Rate;
    /// The log grows during a transfer of a snapshot, and is compacted right after it.
    LogOutgrowsSnapshot "M11" "log outgrown during a transfer" BOTH Rate;
    /// A removed server restarts with its old directory.
    RemovedServerRestart "M14" "removed server comes back" BOTH Rate;
    /// Leadership is transferred to a server that is cut off or lost.
    TransferTargetLost "M15" "hand-over to a lost server" BOTH Rate;
    /// Late and duplicate TimeoutNow messages.
    LateTimeoutNow "M16" "TimeoutNow late and twice" CORE Rate;
    /// An even number of voters.
    EvenVoterCount "M17" "even numbers of voters" BOTH Rate;
    /// Another process uses the identity of a running member.
    DuplicateIdentity "O2" "another process with a member's identity" FULL Rate;
    /// Servers restart one by one. Each hands over leadership before.
    RollingRestart "U2" "rolling restart with hand-over" BOTH Rate;
    /// A server is upgraded while others have an earlier version.
    Upgrade "U1" "two versions in one cluster" FULL Single;
    /// A server is downgraded.
    Downgrade "U3" "back to an earlier version" FULL Single;
    /// A server restarts with its data at another address.
    AddressChange "U4" "server moves to another address" FULL Rate;
    /// A server restarts with a much higher term.
    TermInflation "N7" "back with a far greater term" BOTH Single;
    /// The links of a follower are slow while logs are compacted.
    SlowFollower "N11" "slow follower, compaction" BOTH Single;
    /// The state machine of one server panics. The server restarts.
    StateMachinePanic "P4" "state machine panics" BOTH Single;
    /// A server takes snapshots all the time, also while it installs one.
    FrequentSnapshots "P6" "own snapshots all the time" BOTH Single;
    /// The storage threads complete their tasks in another order.
    SlowStorageThread "P7" "storage threads out of order" BOTH Single;
    /// After a power cut, unsynced new files contain old data.
    RecycledBlocks "D3" "recycled blocks in new files" BOTH Rate;
    /// A sync fails, and the server stops. The unsynced data is only in memory, or lost.
    SyncFailure "D9" "sync fails" BOTH Single;
    /// A leader can't write entries that it has already sent.
    LeaderWriteFailure "D10" "leader's write fails" BOTH Single;
    /// A server can't store its vote.
    VoteWriteFailure "D11" "vote can't be kept" BOTH Single;
    /// A server can't read its log or a snapshot, once.
    ReadFailure "D14" "read fails" BOTH Single;
    /// A bit or a sector of the log or its mark is corrupt.
    LogCorruption "D4" "corrupt log" BOTH Single;
    /// A snapshot is corrupt.
    SnapshotCorruption "D5" "corrupt snapshot" BOTH Single;
    /// A write is lost, misplaced or incomplete.
    MisdirectedWrite "D6" "misdirected, lost and partial writes" BOTH Single;
    /// One copy of the manifest is corrupt, sometimes both. Without a whole copy, the server has no vote and
    /// joins again.
    ManifestCorruption "D7" "corrupt manifest" BOTH Single;
    /// A file of a running server gets bad or unreadable sectors, is cut short, or is removed. No crash
    /// follows.
    DamageInUse "D22" "corruption under a running server" FULL Single;
    /// A file is missing.
    FileLoss "D8" "lost file" BOTH Single;
    /// A disk is full for a while.
    FullDisk "D12" "disk full" BOTH Single;
    /// A data directory is removed while its server runs.
    DirectoryLoss "D17" "data directory lost" BOTH Single;
    /// A server can't open more files.
    DescriptorShortage "D18" "no descriptors left" BOTH Single;
    /// A server gets the data directory of another cluster.
    ForeignDirectory "D16" "directory of another cluster" FULL Single;
    /// A server crashes while it begins a segment, compacts, renames or publishes.
    CrashDuringFileChange "D15" "down in a roll, compaction, rename" BOTH Single;
    /// Boot clocks restart, so the clock of a new leader is far behind.
    ClockRestart "C4" "leader with a clock far behind" BOTH Single;
    /// The leader changes right before sessions expire.
    LeaderLostBeforeExpiry "C5" "leader change before an expiry" FULL Single;
    /// All election timeouts are almost equal.
    EqualElectionTimeouts "C6" "almost equal election timeouts" BOTH Rate;
    /// Truncated, joined and corrupt frames.
    DamagedFrame "X2" "frames cut, glued, corrupt" BOTH Rate;
    /// A process pretends to be a stopped member and sends invalid messages.
    InvalidMessages "X3" "hostile peer" BOTH Rate;
}

impl Class {
    /// Returns the variant's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        Class::NAMES[self as usize].0
    }

    /// Returns the class with this name or key.
    #[must_use]
    pub fn named(text: &str) -> Option<Class> {
        let position = Class::NAMES.iter().position(|(name, key)| *name == text || *key == text)?;
        Some(Class::ALL[position])
    }

    /// Returns a human-readable description of the class.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        Class::TABLE[self as usize].0
    }

    /// Returns `true` if faults of this class can occur in `profile`.
    #[must_use]
    pub fn is_in(self, profile: Profile) -> bool {
        let (_, profiles, _) = Class::TABLE[self as usize];
        profiles.contains(&profile)
    }

    /// Whether the class occurs all the time.
    pub(crate) fn is_constant(self) -> bool {
        matches!(Class::TABLE[self as usize], (.., Frequency::Rate))
    }

    /// Selects the random streams of the class. It is the FNV-1a hash of the key in the table.
    pub(crate) fn key(self) -> u64 {
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01B3);
        let (_, key) = Class::NAMES[self as usize];
        key.bytes().fold(0xCBF2_9CE4_8422_2325, step)
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_and_key_each_select_their_own_class() {
        for (class, (name, key)) in Class::ALL.into_iter().zip(Class::NAMES) {
            for text in [name, key] {
                assert_eq!(Class::named(text), Some(class));
                assert_eq!(ron::from_str(text), Ok(class));
            }
        }
    }
}

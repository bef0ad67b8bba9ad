//! Counts the faults and the noteworthy situations that occur in runs.
//!
//! A batch of runs fails if one of them never occurs, because the batch didn't test that case.

use std::collections::BTreeMap;

use atomix_session::StateMachine;

use crate::sim::faults::Class;
use crate::sim::nodes::versions::Version;
use crate::sim::run::profile::{BOTH, CORE, FULL, Profile};

macro_rules! situations {
    ($($(#[$meta:meta])* $name:ident $words:literal $profiles:ident;)*) => {
        /// A special situation that must occur at least once in a batch of runs.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Situation {
            $($(#[$meta])* $name,)*
        }


        impl Situation {
            /// All situations.
            pub const ALL: [Situation; [$(Situation::$name),*].len()] = [$(Situation::$name),*];

            /// Returns a human-readable description of the situation.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                [$($words),*][self as usize]
            }

            /// Returns `true` if the situation can occur in `profile`.
            #[must_use]
            pub fn is_in(self, profile: Profile) -> bool {
                [$($profiles),*][self as usize].contains(&profile)
            }
        }
    };
}

situations! {
    /// An entry of an earlier term was durable on a majority and yet uncommitted.
    OldTermOnMajority "old-term entry on a majority uncommitted" BOTH;
    /// A suffix of a log was truncated.
    SuffixTruncated "suffix truncated" BOTH;
    /// A read waited for the leader's own-term entry.
    ReadWaitedForOwnTerm "read waited for the own-term entry" CORE;
    /// A read's round had to be repeated.
    ReadRoundRepeated "read round repeated" BOTH;
    /// A leader was deposed with requests in flight.
    DeposedWithRequests "leader deposed with requests in flight" BOTH;
    /// A retry was answered from the table by another leader than the one that applied it.
    RetryAfterFailover "retry answered from the table after a failover" FULL;
    /// A retry was answered from the table by a server that had restarted since.
    RetryAfterRestart "retry answered from the table after a restart" FULL;
    /// A retry was answered from a table that had come from a snapshot.
    RetryAfterSnapshot "retry answered from the table after a snapshot" FULL;
    /// A follower or a learner got a read index for a linearizable read.
    ReadAtFollower "linearizable read at a follower" FULL;
    /// A server relayed a client to another one.
    ClientRelayed "client relayed" FULL;
    /// A session expired.
    SessionExpired "session expired" FULL;
    /// A program continued with its handles in the next session of its client.
    ClientRecovered "client recovered" FULL;
    /// A torn tail was found at a start.
    TornTail "torn tail" BOTH;
    /// A vote that was not yet synced was lost in a crash.
    UnsyncedVoteLost "unsynced vote lost" BOTH;
    /// A server refused a pre-vote because it hears a leader.
    PreVoteSticky "pre-vote refused by stickiness" BOTH;
    /// A leader that heard no majority stepped down.
    CheckQuorum "check-quorum step-down" BOTH;
    /// A client's window was full.
    WindowFull "window full" BOTH;
    /// A snapshot was installed.
    SnapshotInstalled "snapshot installed" BOTH;
    /// The sender of a snapshot was lost during the transfer.
    InstallAborted "snapshot install aborted at a chunk" BOTH;
    /// A leader continued an interrupted transfer of a snapshot.
    TransferResumed "snapshot transfer resumed" BOTH;
    /// Another leader continued the transfer.
    InstallTakenOver "snapshot transfer resumed by another leader" BOTH;
    /// A follower behind the newest snapshot still received entries.
    ServedFromTail "follower served from the tail" BOTH;
    /// Events were sent again after a reconnection.
    EventResent "events resent" FULL;
    /// A client dropped a duplicate event.
    EventDeduplicated "events deduplicated" FULL;
    /// Acknowledgements got a log entry of their own.
    AcknowledgeFolded "Acknowledge entry folded" FULL;
    /// A stream ended because its user was slow.
    StreamLagged "stream lagged" FULL;
    /// A session was given up because its outbox was full.
    OutboxOverflow "outbox overflow" FULL;
    /// A session expired while it held a lock.
    ExpiredWhileHolding "expiry while holding" FULL;
    /// A session expired while it waited for a lock.
    ExpiredWhileWaiting "expiry while waiting" FULL;
    /// A grant arrived after the user had cancelled the request.
    GrantCrossedCancel "grant crossing a cancel" FULL;
    /// The term changed while the next holder waited for a lock.
    HandOverAcrossLeaders "hand-over across a leader change" FULL;
    /// A holder was paused until its session had expired.
    HolderOverslept "holder paused past its timeout" FULL;
    /// A client came back and took over its session, which held a lock or waited for one.
    GhostTakenOver "take-over of a ghost" FULL;
    /// The guarded file refused a write of an earlier holder.
    StaleWriteRefused "stale write refused by what is guarded" FULL;
    /// A lock was revoked from its holder.
    LockRevoked "lock revoked" FULL;
    /// An operator revoked a grant.
    GrantRevoked "grant revoked by an operator" FULL;
    /// A session was expelled, because it kept a revoked grant.
    RevocationIgnored "revocation ignored" FULL;
    /// An operator ended a session.
    SessionEndedByOperator "session ended by an operator" FULL;
    /// Another leader than the one that expelled a session let it expire.
    ExpulsionAcrossLeaders "expulsion across a leader change" FULL;
    /// A transaction took effect.
    TransactionApplied "transaction applied" FULL;
    /// A part of a transaction failed, so servers applied none of them.
    TransactionRefused "transaction refused" FULL;
    /// A command with an idempotency key got the reply of an earlier one.
    WriteReplayed "write replayed" FULL;
    /// A client had seen a later state than that of a restored backup.
    ClientOutlivedRestore "client ahead of a restored cluster" FULL;
    /// A majority worked alone, while the other servers were stopped or cut off.
    MajorityAlone "majority on its own" BOTH;
    /// A session entry was committed during a joint configuration.
    CommitWhileJoint "commit while joint" BOTH;
    /// A leader completed a change that removed it from the voters.
    LeaderRemoved "leader removed itself" BOTH;
    /// A server used a configuration that was never committed.
    ConfigurationRolledBack "configuration rolled back" BOTH;
    /// Another leader than the first completed a change.
    CompletedByAnother "change completed by another leader" BOTH;
    /// A learner became a voter.
    LearnerPromoted "learner promoted" BOTH;
    /// A new member replaced a server that had lost its data.
    WipedReplaced "wiped server replaced" BOTH;
    /// A leader began a change.
    ChangeBegun "change begun" BOTH;
    /// A leader refused a change.
    ChangeRefused "change refused" BOTH;
    /// A leader began to hand over leadership.
    HandOverBegun "hand-over begun" BOTH;
    /// A hand-over failed.
    HandOverFailed "hand-over failed" BOTH;
    /// A leader handed over to a server with a higher priority.
    PriorityHandOver "hand-over for priority" BOTH;
    /// A leader answered a read by its lease.
    ReadByLease "read by lease" BOTH;
    /// A follower gave no vote because of its promise to the leader.
    PromiseKept "promise kept" BOTH;
    /// Servers ignored a removed server.
    RemovedIgnored "removed server ignored" CORE;
    /// A server refused the handshake of a removed server.
    RemovedRefused "removed server refused" FULL;
    /// A server handed over leadership before its shutdown.
    HandedOverAtShutdown "hand-over at shutdown" FULL;
    /// A leader refused a change, because it had committed nothing in its term.
    RefusedEarly "change refused right after an election" CORE;
    /// A leader refused a change, because a learner had not caught up.
    RefusedBehind "change refused, learner behind" BOTH;
    /// A leader refused a change, because another one was in progress.
    RefusedPending "change refused, another in progress" BOTH;
    /// A leader refused a change, because too few of the new voters answered.
    RefusedNoQuorum "change refused, no quorum" BOTH;
    /// A transfer that an operator requested has completed.
    Transferred "leadership transferred" FULL;
    /// A server that was not a founder joined the cluster.
    Joined "server joined by itself" FULL;
    /// A server of another cluster was refused.
    ForeignRefused "foreign cluster refused" FULL;
    /// A process was refused because another process has the same identity.
    DuplicateRefused "duplicate identity refused" FULL;
    /// A corrupt frame was refused.
    DamageRefused "corrupt frame refused" BOTH;
    /// An entry was committed while servers had different versions.
    TwoVersions "commit with two versions" FULL;
    /// Servers agreed on more operations of a kind after an upgrade.
    LevelRaised "level raised after an upgrade" FULL;
    /// A command waited before the log, for a call or for its session's turn.
    CommandQueued "command queued" FULL;
    /// Sessions stayed valid and the leader stayed, while calls were slow at all servers.
    SlowCallsHarmless "slow calls cost nothing" FULL;
    /// Another server took over from a leader whose resource hung.
    HungLeaderReplaced "hung leader replaced" FULL;
    /// A leader began to hold an upgrade.
    UpgradeHeld "upgrade held" FULL;
    /// A leader compared all resources of the members.
    CopiesCompared "copies compared" FULL;
    /// Servers refused an operation that not all of them support.
    LevelRefused "operation refused for its level" FULL;
    /// A server stopped because its version lacked an operation that the others have.
    LevelStopped "replica stopped by a level beyond its binary" FULL;
    /// A message that no correct server sends was ignored.
    HostileRefused "hostile message refused" BOTH;
    /// A start detected corruption.
    DamageFound "corruption found at a start" BOTH;
    /// A start detected corruption that had caused no loss.
    DamageCovered "corruption that lost nothing" BOTH;
    /// A start detected a missing segment of the log.
    SegmentMissed "lost segment noticed" BOTH;
    /// A server used an older snapshot, because the newest was corrupted or missing.
    FellBack "fallback to the older snapshot" BOTH;
    /// A server restored a corrupt or missing copy of the manifest.
    ManifestMended "manifest copy repaired" BOTH;
    /// Both copies of the manifest were corrupted. The server joined again as a new one.
    IdentityLost "identity lost, directory emptied" BOTH;
    /// Consensus alone read corrupt data and stopped.
    ReadRefused "corruption met by a running server" CORE;
    /// A leader met corruption while it read for a follower.
    DamageReadForFollower "corruption met by a read for a follower" FULL;
    /// The scrub of a running server found corruption.
    DamageScrubbed "corruption found by the scrub" FULL;
    /// A running server replaced its corrupt files.
    FilesReplaced "corrupt files replaced" FULL;
    /// A server lost data and began to repair its log.
    RepairBegun "repair begun" BOTH;
    /// A server was still repairing its log after a restart.
    RepairKept "repair kept over a start" BOTH;
    /// The power failed while a server was repairing its log.
    CutInRepair "power cut during a repair" BOTH;
    /// More data was corrupted while a server was repairing its log.
    RotAgain "corruption during a repair" BOTH;
    /// A server had recovered all lost data.
    RepairEnded "repair ended" BOTH;
    /// It recovered the data with log entries.
    RepairedByEntries "repaired by entries" BOTH;
    /// It recovered the data with a snapshot.
    RepairedBySnapshot "repaired by a snapshot" BOTH;
    /// A server reported a full disk.
    DiskFull "disk full" BOTH;
    /// A full disk refused a write. The server repeated it later.
    WriteRefused "write given back for want of room" BOTH;
    /// A server reported that its disk has room again.
    RoomAgain "room again" BOTH;
    /// A storage reported that its volume is tight.
    TightVolume "tight volume" BOTH;
    /// A storage removed its older snapshot and its log, to give space back.
    SpaceReclaimed "space given back" FULL;
    /// A server was started on a full disk.
    StartedFull "started on a full disk" BOTH;
    /// The only voter lost data and stopped.
    BeyondRepair "only voter corrupt, and stopped" FULL;
    /// A leader with a full disk handed over to another server.
    FullHandOver "hand-over for a full disk" BOTH;
    /// A leader handed over because the disks of others were better.
    SlowHandOver "hand-over for a slow disk" BOTH;
    /// A leader was lost while disks were slow, and the others had to elect the next one.
    LeaderLostOnSlowDisks "leader lost on slow disks" BOTH;
    /// A command was refused because disks are full.
    FullRefused "command refused, disk full" FULL;
    /// A leader whose disk had failed handed over leadership before it stopped.
    LastWord "leadership given away by a failed server" FULL;
    /// A repairing server gave no vote.
    VoteWithheld "vote not given for want of a log" BOTH;
    /// A follower lacked entries that it had acknowledged.
    MatchWentBack "follower that lost what it acknowledged" BOTH;
    /// A server stopped because its data directory belongs to another cluster.
    StrangerStopped "directory of another cluster refused" FULL;
    /// Busy clients kept their sessions valid for several timeouts.
    BusySessionsValid "busy sessions stayed valid" FULL;
    /// While faults were occurring, a client attached its session to a spare connection.
    SpareUsed "spare connection used during faults" FULL;
    /// After a leader failed, every client with spare connections reached the new leader in time.
    CrowdFailedOver "crowd failed over on spare connections" FULL;
    /// A new leader postponed the expiry of sessions while their clients waited to reconnect.
    ExpiryPostponedAfterElection "expiry postponed after an election" FULL;
    /// A leader did the same during a reconnect storm that no election had caused.
    ExpiryPostponedByStorm "expiry postponed by a reconnect storm" FULL;
    /// A program with real handles dropped all guards, and no lock was left behind.
    HandlesLeft "program with handles gone, nothing left" FULL;
    /// Three clients together came within one permit of a rate limiter's bound.
    RateLimitReached "rate limit reached by three clients" FULL;
    /// The totals of a journal's named reader were audited after two of its instances had read the same page.
    ReadersOverlapped "totals audited after named readers overlapped" FULL;
}

/// An operation or an event of a kind of resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Use {
    /// The operation with this number was executed.
    Operation(String, u16),
    /// Another leader repeated the event with this variant.
    Event(String, u8),
}

/// Number of event variants of each kind. Situations cover the kinds of the first release.
const EVENTS: [(&str, u8); 16] = [
    ("std/barrier", 1),
    // Workloads never delete it.
    ("std/bus", 1),
    ("std/election", 3),
    // Workloads never delete it.
    ("std/group", 5),
    ("std/ids", 0),
    ("std/journal", 1),
    ("std/latch", 1),
    ("std/lock", 2),
    // Workloads never delete it.
    ("std/long", 1),
    // Sets and multimaps have the same operations.
    ("std/map", 5),
    // Workloads never delete it.
    ("std/queue", 3),
    ("std/rate-limiter", 1),
    ("std/semaphore", 2),
    // Revocations, removals and deletions are too rare to meet a change of leader in each batch.
    ("std/shards", 3),
    // Workloads never delete it.
    ("std/topic", 1),
    ("std/value", 2),
];

/// Counts of what happened in one run or in a batch of runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    faults: BTreeMap<Class, u64>,
    situations: BTreeMap<Situation, u64>,
    /// Number of runs with each use.
    pub(crate) uses: BTreeMap<Use, u64>,
    /// The number of commands that clients completed.
    pub operations: u64,
    /// The number of queries that were answered and checked.
    pub reads: u64,
    /// The number of log entries that were committed.
    pub committed: u64,
    /// The number of times that the states of two servers were compared.
    pub digests: u64,
    /// The number of sessions that were opened.
    pub sessions: u64,
    /// How the servers reacted to copies of a resource that diverged.
    pub divergence: Divergences,
    /// The number of runs that ended without service because no resource could ever be created.
    pub without_service: u64,
    /// The number of runs in which a majority never worked on its own, because all servers were needed.
    pub without_majority: u64,
}

impl Coverage {
    pub(crate) fn fault(&mut self, class: Class) {
        *self.faults.entry(class).or_default() += 1;
    }

    pub(crate) fn faults_of(&mut self, class: Class, times: u64) {
        if times > 0 {
            *self.faults.entry(class).or_default() += times;
        }
    }

    pub(crate) fn count(&mut self, situation: Situation, times: u64) {
        if times > 0 {
            *self.situations.entry(situation).or_default() += times;
        }
    }

    /// Returns the number of faults of the given class that were injected.
    #[must_use]
    pub fn faults(&self, class: Class) -> u64 {
        self.faults.get(&class).copied().unwrap_or(0)
    }

    /// Returns the number of times that `situation` occurred.
    #[must_use]
    pub fn occurrences(&self, situation: Situation) -> u64 {
        self.situations.get(&situation).copied().unwrap_or(0)
    }

    /// Lists each operation and each repeated event, with the number of runs in which it occurred.
    #[must_use]
    pub fn uses(&self) -> Vec<(String, u64)> {
        let mut all = Vec::new();
        for (kind, events) in EVENTS {
            let kinds = Version::NEWEST.registry(None).kinds();
            let level = kinds.iter().find(|known| known.kind == kind).map_or(0, |known| known.level);
            all.extend((1..=level).map(|number| Use::Operation(kind.into(), number)));
            all.extend((0..events).map(|variant| Use::Event(kind.into(), variant)));
        }
        let count = |one: &Use| (format!("{one:?}"), self.uses.get(one).copied().unwrap_or(0));
        all.iter().map(count).collect()
    }

    /// Adds the counters of another run.
    pub fn add(&mut self, other: &Coverage) {
        other.faults.iter().for_each(|(class, times)| self.faults_of(*class, *times));
        other.situations.iter().for_each(|(situation, times)| self.count(*situation, *times));
        for (one, n) in &other.uses {
            *self.uses.entry(one.clone()).or_default() += n;
        }
        self.operations += other.operations;
        self.reads += other.reads;
        self.committed += other.committed;
        self.digests += other.digests;
        self.sessions += other.sessions;
        self.divergence.reported += other.divergence.reported;
        self.divergence.stopped += other.divergence.stopped;
        self.without_service += other.without_service;
        self.without_majority += other.without_majority;
    }
}

/// Counts of how the servers reacted to copies of a resource that diverged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Divergences {
    /// The number of divergences that leaders reported.
    pub reported: u64,
    /// The number of resources that servers stopped.
    pub stopped: u64,
}

//! The invariants that the simulator checks.

use std::fmt;

macro_rules! invariants {
    ($($(#[$details:meta])* $name:ident $demand:literal;)*) => {
        /// A property that must hold in every run.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Invariant {
            $(#[doc = $demand] #[doc = ""] $(#[$details])* $name,)*
        }

        impl Invariant {
            /// All invariants.
            pub const ALL: [Invariant; [$(Invariant::$name),*].len()] = [$(Invariant::$name),*];

            /// Returns the variant's name, which appears in violations and in the headers of planted bugs.
            #[must_use]
            pub const fn name(self) -> &'static str {
                [$(stringify!($name)),*][self as usize]
            }

            /// Returns a one-sentence description of what the invariant requires.
            #[must_use]
            pub const fn demand(self) -> &'static str {
                [$($demand),*][self as usize]
            }
        }
    };
}

// A violation prints the sentence. The API reference shows the sentence, followed by the comment.
invariants! {
    ElectionSafety
        "A term has at most one leader.";
    LogMatching
        "Two logs with an entry of the same index and term are equal up to it, and a leader only appends.";
    LeaderCompleteness
        "A new leader has every committed entry, and an acknowledged entry stays in the log.";
    /// A leader counts no copy that does not exist, and counts copies only of entries of its own term.
    CommitDurability
        "A committed entry is durable on a quorum when it commits, and never changes.";
    /// That also holds after a snapshot, a restart or a replay. States of whole servers are compared only at
    /// some indexes.
    StateMachineSafety
        "Servers that have applied the same index are in the same state.";
    Monotonicity
        "Term, commit index, applied index and cluster time never go back, a vote never changes, and a term \
         or a vote is durable before a reply depends on it.";
    AtMostOnce
        "A command takes effect at most once, with the reply of the reference copy at its index.";
    NotDoneIsFinal
        "A command that was reported as not done never takes effect.";
    Linearizability
        "Results follow the order of the log, and a linearizable read sees all that completed before.";
    /// Unless a read is causal, it sees the session's own earlier commands. The results of one instance come
    /// in the order of its calls.
    SessionOrder
        "What a session sees never goes back in time.";
    /// After the faults, a session has all its events, unless it was given up. A stream has no gap before it
    /// reports `Lagged`. No watch outlives its session.
    EventDelivery
        "A session gets exactly its events, in order, each before any result of its index or a later one.";
    /// The tokens of a lock ascend, and what a lock guards accepts them only in order, also after a power
    /// cut. No ended session or dropped guard holds or awaits a lock. A member of a group runs a task at most
    /// once. The programs of the workload check the other resources.
    ResourceGuarantees
        "Each resource keeps the guarantees that its documentation gives.";
    /// A server uses the latest configuration of its log, or a committed one. A change that is reported as
    /// complete is committed, and a refused one is never made. A plan predicts what its change does. The
    /// target of a completed transfer has led since.
    MembershipSafety
        "Configurations follow each other as Raft allows, and operators get true answers.";
    MajorityKept
        "A leader begins no change whose new voters had no running majority when an operator asked for it.";
    /// False peers are servers of other clusters, and a second process with the identity of a reachable
    /// member.
    ServerIdentity
        "A server acts only as the member whose directory it has, and accepts no false peer.";
    /// After a loss, the server withholds its vote at least until the last acknowledged entry is back.
    DiskRecovery
        "A start finds all that was acknowledged and nothing that was never written, or notices the loss.";
    DataIntegrity
        "Entries and snapshots that are read or sent are byte for byte what was written.";
    SizeLimits
        "Messages, chunks, frames and the number of sessions keep to their limits.";
    Determinism
        "Two runs of a seed are equal.";
    /// The client's own drifting clock decides for how long it may. The exception is a session that a new
    /// session of the same client has replaced.
    LockExclusion
        "While a client may count on its session, the session is open and no other client has its locks.";
    SessionLifecycle
        "A session opens and ends only by a committed entry.";
    /// It needs all committed entries that it has ever acknowledged.
    NoVoteDuringRepair
        "A server that has lost data takes no part in elections until it has that data again.";
    FollowerFreshness
        "A follower answers reads only if it has heard its leader within two heartbeats, and has applied \
         what was committed then.";
    /// An earlier leader's lease has ended before the next election. An answer that only the lease confirms
    /// leaves before the lease ends.
    LeaseSafety
        "No leader is elected, and no late answer leaves, while reads depend on a lease.";
    LeaderLiveness
        "Without faults, a majority elects a leader in time.";
    /// When all servers have the newest version, the levels follow.
    CommandLiveness
        "Without faults, a new session executes a command in time.";
    /// A leader gives up for its disk only if others are better. A leader whose disk hangs is replaced.
    SlowDiskProgress
        "While disks are slow or a minority of them hangs, the cluster elects leaders and commits in time.";
    SlowCalls
        "Slow code of resources costs no election. A server at which it hangs neither leads nor is ready.";
    Convergence
        "Without faults, all servers reach equal logs and states in time.";
    OperationLiveness
        "Without faults, every operation of a client ends in time.";
    SelfRepair
        "Wiped, full, slow and corrupt servers recover by themselves, and only corruption causes a repair.";
    TermStability
        "A server that receives no messages does not keep raising its term, and stops leading.";
    /// Between any two committed entries, cluster time is no faster than the fastest clock. Programs see no
    /// time to live and no delay of a task end early.
    NoEarlyDeadline
        "No deadline fires early by true time, beyond the allowed drift of clocks.";
    /// That holds however busy the clients are, also with events that they must acknowledge at once.
    LastingValidity
        "Without faults, the validity of a session never runs out.";
    SessionExpiry
        "The session of a client that has gone expires in time.";
    PostponedExpiry
        "An overloaded leader postpones the expiry of sessions while their clients wait to reconnect.";
    SpareConnections
        "In a cluster with many sessions, clients connect to every voter and reach a new leader immediately.";
    RevocationLiveness
        "A holder that ignores a revocation loses its session, and an expelled session ends in time.";
    /// A restore ends no session that was opened after it.
    RestoreSafety
        "After a restore, a session that has seen a later state ends before it gets any answer.";
    /// Its program counts on no earlier grant, no handle reaches another resource at its path, and no command
    /// is sent again.
    ClientRecovery
        "A client that continues in a new session carries nothing of the old session over.";
    /// Each server has exactly the levels of the committed log.
    VersionSafety
        "The level of a kind rises only to operations that every member with data supports.";
    DivergenceSafety
        "A right copy survives while its server keeps up with the log, and the leader reports wrong ones.";
    FrameIntegrity
        "A corrupt frame closes its connection, and an intact one is read as it was written.";
    NoUnexpectedStop
        "A server stops only for corruption that cannot be repaired, a foreign directory, or its version.";
    StorageContract
        "A storage fails only by a fault, and is not used after it has failed.";
    NoBusyLoop
        "A deadline that is due does not stay due.";
    /// A panic never counts as catching a planted bug.
    NoPanic
        "No assertion fails, and no code panics.";
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

//! The result of an examination.

use std::collections::BTreeMap;
use std::fmt;

use atomix_protocol::text::escape_controls;

use super::{BusyClient, BusyResource, Setup};
use crate::overview::{Participant, SessionSummary};
use crate::{Address, Member, ResourceSize, Status};

/// The result of a [`Doctor`](super::Doctor)'s examination of a cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Report {
    /// The problems that were found, most severe first. A healthy cluster has no findings more severe than
    /// [`Severity::Advice`].
    pub findings: Vec<Finding>,
    /// How many more voter failures the cluster can survive in the worst case without losing its quorum.
    /// `None` if there are already too few ready voters for a quorum.
    pub survives: Option<usize>,
    /// A report for each cluster member, and for each listed server that isn't a member. A server that has
    /// several addresses appears only once.
    pub servers: Vec<ServerReport>,
    /// The three largest resources, even if they are too small to cause a finding.
    pub largest_resources: Vec<ResourceSize>,
    /// The three sessions with the most requests per second.
    pub busiest_sessions: Vec<SessionSummary>,
    /// The three clients with the most requests per second, counting all of each client's sessions.
    pub busiest_clients: Vec<BusyClient>,
    /// The three resources with the most requests per second.
    pub busiest_resources: Vec<BusyResource>,
    /// The longest-waiting participant at each of the three resources with the longest waits.
    pub longest_waits: Vec<Participant>,
}

impl Report {
    /// Returns the severity of the most severe finding, or `None` if there are no findings.
    #[must_use]
    pub fn worst(&self) -> Option<Severity> {
        self.findings.first().map(|finding| finding.severity)
    }
}

/// The information that the doctor collected from one server.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ServerReport {
    /// The address at which the doctor contacted the server.
    pub address: Address,
    /// The server's entry in the newest cluster configuration, or `None` if it isn't a member.
    pub member: Option<Member>,
    /// The server's status, or the reason why it couldn't be retrieved.
    pub status: Result<Status, String>,
    /// The server's version and settings. `None` if the server didn't respond with them.
    pub setup: Option<Setup>,
    /// The server's counters and gauges, by name.
    pub gauges: BTreeMap<String, u64>,
}

impl ServerReport {
    pub(super) fn gauge(&self, name: &str) -> Option<u64> {
        self.gauges.get(name).copied()
    }
}

/// A problem that the doctor found, along with a suggested fix.
///
/// `problem` and `remedy` are each a single line without control characters.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// How urgent the problem is.
    pub severity: Severity,
    /// The category of the problem.
    pub subject: Subject,
    /// A description of what is wrong and where.
    pub problem: String,
    /// What an operator can do to fix the problem.
    pub remedy: String,
}

impl Finding {
    pub(super) fn new(severity: Severity, subject: Subject, problem: &str, remedy: &str) -> Self {
        let problem = escape_controls(problem, &[]);
        let remedy = escape_controls(remedy, &[]);
        Finding { severity, subject, problem, remedy }
    }
}

/// How urgent a finding is. More severe findings compare as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// The cluster is healthy, but its setup could be improved.
    Advice,
    /// The cluster is serving requests, but an operator should act soon.
    Warning,
    /// Requests are failing, or one more fault will make them fail.
    Critical,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Severity::Advice => "advice",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        })
    }
}

/// The category of a finding.
///
/// The `Display` implementation prints a name that is meant for scripts, such as `slow-disk`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Subject {
    /// The cluster has no leader.
    NoLeader,
    /// The cluster can tolerate fewer failures than it should, because a voter is missing or isn't ready,
    /// there are only two voters, or one zone has too many of them.
    Tolerance,
    /// A server isn't responding.
    Unreachable,
    /// A member is lagging behind the leader, or doesn't know of a leader.
    Lag,
    /// A server reports a notice that no other category covers, or a listed server isn't a cluster member.
    Notice,
    /// A disk is hung, or its typical sync takes 100 ms or more.
    SlowDisk,
    /// A disk is full, or its usable space is less than both 2 GiB and a tenth of the volume.
    FillingDisk,
    /// A disk failed, or data on it was corrupted or lost.
    #[doc(alias = "CorruptDisk")]
    DamagedDisk,
    /// A server saw at least four elections in the last ten minutes, not counting planned transfers.
    Elections,
    /// The servers run different versions or different programs.
    MixedVersions,
    /// A setting that should be the same on every server differs, such as a timeout, quota or limit.
    MixedSettings,
    /// A certificate in a server's certificate chain is about to expire, or a server can't use its changed
    /// certificate files.
    Certificate,
    /// The state has reached 80% of a quota, or a server's memory limit is too low for the quota or the
    /// state.
    Quota,
    /// A resource has stopped, and rejects every request.
    StoppedResource,
    /// A task queue contains dead tasks.
    DeadTasks,
    /// A resource exceeds the doctor's size threshold.
    LargeResource,
    /// A client is sending many requests, or is hitting one of its limits.
    BusyClient,
    /// A client has been waiting for a long time, for example for a lock, or a task has been waiting for a
    /// worker that can run it.
    LongWait,
    /// The doctor skipped some checks, because it lacks a permission, an upgrade isn't finished, or a
    /// response didn't arrive in time.
    NotExamined,
    /// An upgrade hold is in place. This becomes a warning after a week.
    HeldUpgrade,
    /// A member's copy of a resource differs from the other copies, or did so within the last day.
    DifferingCopy,
    /// Within the last hour, a resource's command, query or timer ran for a second or more.
    SlowCall,
    /// A resource's code has exceeded the resource timeout, and still hasn't returned.
    HungResource,
    /// The leader is about to change a member's role.
    NextChange,
    /// A worker or shard member keeps failing while others succeed, or a shard failed on two different
    /// members.
    SickInstance,
    /// The latest backup is older than the doctor's threshold. A cluster that has never been backed up
    /// doesn't get this finding.
    OldBackup,
    /// Some shards remain without a working owner.
    IdleShards,
    /// The cluster was just restored or copied, so it doesn't grant locks, permits, leadership or tasks yet.
    WaitingPeriod,
    /// A client's HTTP writes have used 80% of its space for idempotency records.
    IdempotencyRecords,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Subject::NoLeader => "no-leader",
            Subject::Tolerance => "tolerance",
            Subject::Unreachable => "unreachable",
            Subject::Lag => "lag",
            Subject::Notice => "notice",
            Subject::SlowDisk => "slow-disk",
            Subject::FillingDisk => "filling-disk",
            Subject::DamagedDisk => "damaged-disk",
            Subject::Elections => "elections",
            Subject::MixedVersions => "mixed-versions",
            Subject::MixedSettings => "mixed-settings",
            Subject::Certificate => "certificate",
            Subject::Quota => "quota",
            Subject::StoppedResource => "stopped-resource",
            Subject::DeadTasks => "dead-tasks",
            Subject::LargeResource => "large-resource",
            Subject::BusyClient => "busy-client",
            Subject::LongWait => "long-wait",
            Subject::NotExamined => "not-examined",
            Subject::HeldUpgrade => "held-upgrade",
            Subject::DifferingCopy => "differing-copy",
            Subject::SlowCall => "slow-call",
            Subject::HungResource => "hung-resource",
            Subject::NextChange => "next-change",
            Subject::SickInstance => "sick-instance",
            Subject::OldBackup => "old-backup",
            Subject::IdleShards => "idle-shards",
            Subject::WaitingPeriod => "waiting-period",
            Subject::IdempotencyRecords => "idempotency-records",
        })
    }
}

//! The result of an examination.

use std::collections::BTreeMap;
use std::fmt;

use atomix_protocol::text::escape_controls;

use super::{BusyClient, BusyResource, Setup};
use crate::overview::{Participant, SessionSummary};
use crate::{Address, Member, ResourceSize, Status};

/// What a [`Doctor`](super::Doctor) has found.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Report {
    /// What is wrong, worst first. A healthy cluster has no finding above [`Severity::Advice`].
    pub findings: Vec<Finding>,
    /// Number of voters that may fail now, whichever they are. `None` if too few are left already.
    pub survives: Option<usize>,
    /// The members, and the listed servers that are none. A server with several names is here once.
    pub servers: Vec<ServerReport>,
    /// The three largest resources, whether or not they are findings.
    pub largest_resources: Vec<ResourceSize>,
    /// The three sessions with the most requests per second.
    pub busiest_sessions: Vec<SessionSummary>,
    /// The three clients with the most requests per second, in all their sessions.
    pub busiest_clients: Vec<BusyClient>,
    /// The three resources with the most requests per second.
    pub busiest_resources: Vec<BusyResource>,
    /// The first waiter of the three resources with the longest waits.
    pub longest_waits: Vec<Participant>,
}

impl Report {
    /// Returns the severity of the worst finding.
    #[must_use]
    pub fn worst(&self) -> Option<Severity> {
        self.findings.first().map(|finding| finding.severity)
    }
}

/// What one server has answered.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ServerReport {
    /// The address at which it was asked.
    pub address: Address,
    /// Its record in the newest configuration, if it is a member.
    pub member: Option<Member>,
    /// Its status, or why it gave none.
    pub status: Result<Status, String>,
    /// Its version and settings. `None` if it has an earlier version, or has not told them.
    pub setup: Option<Setup>,
    /// Its named counters and gauges.
    pub gauges: BTreeMap<String, u64>,
    /// Whether it has a version from before [`Setup`].
    pub is_earlier_release: bool,
}

impl ServerReport {
    pub(super) fn gauge(&self, name: &str) -> Option<u64> {
        self.gauges.get(name).copied()
    }
}

/// Something that is wrong, with its remedy. Both texts are one line, without control characters.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// How urgent it is.
    pub severity: Severity,
    /// What kind of finding it is.
    pub subject: Subject,
    /// What is wrong, and where.
    pub problem: String,
    /// What an operator can do.
    pub remedy: String,
}

impl Finding {
    pub(super) fn new(severity: Severity, subject: Subject, problem: &str, remedy: &str) -> Self {
        let problem = escape_controls(problem, &[]);
        let remedy = escape_controls(remedy, &[]);
        Finding { severity, subject, problem, remedy }
    }
}

/// How urgent a finding is. A greater one is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// The cluster is healthy, but could be set up better.
    Advice,
    /// The cluster serves. An operator should act soon.
    Warning,
    /// Requests fail, or they will after one more fault.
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

/// The kind of a finding. Its `Display` gives a name for scripts, such as `slow-disk`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Subject {
    /// No server leads.
    NoLeader,
    /// The cluster survives fewer failures than its size allows.
    Tolerance,
    /// A server does not answer.
    Unreachable,
    /// A member is behind the leader, or knows none.
    Lag,
    /// A server has a notice that no other finding covers, or a listed server is no member.
    Notice,
    /// A disk is slow or hangs.
    SlowDisk,
    /// A disk is full or nearly so.
    FillingDisk,
    /// A disk has failed, or has lost a part of the log.
    #[doc(alias = "CorruptDisk")]
    DamagedDisk,
    /// Elections are frequent.
    Elections,
    /// Servers run different versions or programs.
    MixedVersions,
    /// Servers have different settings.
    MixedSettings,
    /// A certificate in a server's chain ends soon.
    Certificate,
    /// The state is near a quota or above it, or a server's memory limit is too low for it.
    Quota,
    /// A resource has stopped.
    StoppedResource,
    /// A task queue has dead tasks.
    DeadTasks,
    /// A resource is large.
    LargeResource,
    /// A client sends many requests, or reaches a limit.
    BusyClient,
    /// A client has waited for long.
    LongWait,
    /// A part of the examination has failed.
    NotExamined,
    /// A hold keeps an upgrade open.
    HeldUpgrade,
    /// A member's copy of a resource differs from the others, or has done so lately.
    DifferingCopy,
    /// A command, a query or a timer of a resource has taken a second or more.
    SlowCall,
    /// The code of a resource does not return.
    HungResource,
    /// The leader is about to change the role of a member.
    NextChange,
    /// A worker, or a member of shards, keeps failing while others do not. Or a shard fails at two members.
    SickInstance,
    /// The last backup is old.
    OldBackup,
    /// Shards stay without a working owner.
    IdleShards,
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
        })
    }
}

//! The finding about frequent elections.

use super::evidence::Evidence;
use super::{Finding, Severity, Subject};

/// Elections within ten minutes from which on they are a finding. The loss of each of three servers has
/// fewer.
const FREQUENT: u64 = 4;

/// A cause of elections.
struct Cause {
    /// End of the name of its gauge.
    name: &'static str,
    description: &'static str,
    remedy: &'static str,
}

/// What followers assume if the leader has told them nothing.
const UNRESPONSIVE_LEADER: Cause = Cause {
    name: "leader_silent",
    description: "the leader stopped or was unreachable",
    remedy: "look for crashes in the servers' logs, and check the network; if servers are pausing or short \
        of CPU, raise `election-timeout`",
};

/// The causes that a server has noticed by itself.
const NOTICED: [Cause; 6] = [
    Cause {
        name: "no_winner",
        description: "the previous election had no winner",
        remedy: "check the network between the servers, or widen the range of `election-timeout`",
    },
    Cause {
        name: "quorum_lost",
        description: "the leader lost contact with a majority of the voters",
        remedy: "check the network between the servers; if it is slow, raise `election-timeout`",
    },
    Cause {
        name: "slow_disk",
        description: "a disk was slow or hung",
        remedy: "look for warnings about a slow disk in each server's log, and give those servers a faster \
            disk or a dedicated one",
    },
    Cause {
        name: "full_disk",
        description: "the leader's disk was full",
        remedy: "never delete files in the data directories; enlarge the volumes, or delete data that you no longer need (`atomix list --long --sort bytes` shows the largest)",
    },
    Cause {
        name: "failed_disk",
        description: "the leader's disk failed",
        remedy: "look up the disk errors in the servers' logs; repair those disks, or replace them one at a \
             time and only while the other servers have a leader",
    },
    Cause {
        name: "hung_resource",
        description: "a resource's code hung on the leader",
        remedy: "look up the resource and the operation in the servers' logs, then fix that code or raise \
             `resource_timeout`",
    },
];

pub(super) fn examine(evidence: &Evidence) -> Option<Finding> {
    // A restarted server has forgotten the elections before, so the highest count is the best.
    let highest = |gauge: &str| evidence.members().filter_map(|(server, _)| server.gauge(gauge)).max();
    let recent = highest("recent_elections").filter(|recent| *recent >= FREQUENT)?;
    let times = |cause: &Cause| highest(&format!("recent_elections_{}", cause.name)).unwrap_or(0);
    // Of equally frequent causes, the later one in the list is nearer to the root.
    let noticed = NOTICED.iter().max_by_key(|cause| times(cause));
    let cause = noticed
        .filter(|cause| times(cause) > 0 && times(cause) >= times(&UNRESPONSIVE_LEADER))
        .unwrap_or(&UNRESPONSIVE_LEADER);
    let problem = format!(
        "{recent} elections in the last 10 minutes; {} of them because {}",
        times(cause),
        cause.description
    );
    Some(Finding::new(Severity::Warning, Subject::Elections, &problem, cause.remedy))
}

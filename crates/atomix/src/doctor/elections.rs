//! Checks for frequent elections, and identifies their most likely cause.

use super::evidence::Evidence;
use super::{Finding, Severity, Subject};

/// The doctor reports frequent elections if there were at least this many in the last ten minutes. The
/// threshold is high enough that three servers can each fail once without triggering it.
const FREQUENT: u64 = 4;

/// A cause of elections.
struct Cause {
    /// The suffix of the `recent_elections_*` gauge that counts this cause.
    name: &'static str,
    description: &'static str,
    remedy: &'static str,
}

/// The default cause, which followers assume when the leader didn't give them a reason.
const UNRESPONSIVE_LEADER: Cause = Cause {
    name: "leader_silent",
    description: "the leader stopped or was unreachable",
    remedy: "look for crashes in the servers' logs, and check the network; if servers are pausing or starved \
         for CPU, raise `election-timeout`",
};

/// The more specific causes, which a server can detect directly.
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
        remedy: "never delete files in the data directories; enlarge the volumes, or delete data that you no \
             longer need (`atomix list --long --sort bytes` shows the largest resources)",
    },
    Cause {
        name: "failed_disk",
        description: "the leader's disk failed",
        remedy: "check the servers' logs for disk errors; repair those disks, or replace them one at a time \
             and only while the other servers have a leader",
    },
    Cause {
        name: "hung_resource",
        description: "a resource's code hung on the leader",
        remedy: "check the servers' logs to see which resource and operation hung, then fix that code or \
             raise `resource_timeout`",
    },
];

pub(super) fn examine(evidence: &Evidence) -> Option<Finding> {
    // Use the highest count, because a server forgets earlier elections when it restarts.
    let highest = |gauge: &str| evidence.members().filter_map(|(server, _)| server.gauge(gauge)).max();
    let recent = highest("recent_elections").filter(|recent| *recent >= FREQUENT)?;
    let times = |cause: &Cause| highest(&format!("recent_elections_{}", cause.name)).unwrap_or(0);
    // If several causes have the same count, `max_by_key` picks the last one. Causes that come later in
    // `NOTICED` are more likely to be the root cause.
    let noticed = NOTICED.iter().max_by_key(|cause| times(cause));
    let cause = noticed
        .filter(|cause| times(cause) > 0 && times(cause) >= times(&UNRESPONSIVE_LEADER))
        .unwrap_or(&UNRESPONSIVE_LEADER);
    let problem = format!(
        "there were {recent} elections in the last 10 minutes, {} of them because {}",
        times(cause),
        cause.description
    );
    Some(Finding::new(Severity::Warning, Subject::Elections, &problem, cause.remedy))
}

//! Lists the measurements of the comparison. Each one is a row in the table of results.

use super::Options;
use crate::measure::text::integer;

pub(super) const MILLION: usize = 1_000_000;

// A round measures the rows in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Row {
    Young,
    Write1,
    Write64,
    Write256,
    Write4096,
    Set256,
    Txn,
    Read64,
    Read,
    Mix,
    Lock,
    Watch,
    Topic,
    Slow1,
    Slow256,
    Kill,
    Freeze,
    Start,
    Million,
    Steady,
    Snapshot,
    CatchUp,
    Crowd,
    HandOver,
    Rolling,
    Burst,
    Members,
    // The rest are further figures of the rows above.
    #[value(skip)]
    ServersTime,
    #[value(skip)]
    MachineTime,
    #[value(skip)]
    BusiestThread,
    #[value(skip)]
    AtThreeMembers,
    #[value(skip)]
    AtFiveMembers,
    #[value(skip)]
    ColdStart,
    #[value(skip)]
    CrowdMemory,
    #[value(skip)]
    CrowdKill,
    #[value(skip)]
    CrowdLost,
    #[value(skip)]
    CrowdLapsed,
    #[value(skip)]
    HandOverLost,
    #[value(skip)]
    HandOverLapsed,
    #[value(skip)]
    RollingLost,
    #[value(skip)]
    RollingLapsed,
    #[value(skip)]
    BurstLost,
    #[value(skip)]
    BurstLapsed,
    #[value(skip)]
    YoungP99,
    #[value(skip)]
    WarmP99,
    #[value(skip)]
    WarmP50,
    #[value(skip)]
    Write1P99,
    #[value(skip)]
    Write4096P50,
    #[value(skip)]
    Write4096P99,
    #[value(skip)]
    MixP50,
    #[value(skip)]
    MixP99,
}

impl Row {
    pub(super) fn title(self, options: &Options) -> String {
        let keys = options.million_keys;
        let paced = format!("5,000 writes/s, state of {} MiB", integer(options.state_mib));
        let crowd = format!("{} clients with a lock and a watch", integer(options.crowd_clients.into()));
        let spread = "leader's processor time per linearizable read, five members, clients";
        let title = match self {
            Row::Write1 => "write, 1 outstanding, p50 ms",
            Row::Write64 => "writes, 64 outstanding, /s",
            Row::Write256 => "writes, 256 outstanding, /s",
            Row::Write4096 => "writes, 4,096 outstanding, /s",
            Row::Mix => "90% reads and 10% writes, 256 outstanding, /s",
            Row::Young => "writes, 256 outstanding, in a young log, /s",
            Row::Set256 => "writes without the previous value, 256 outstanding, /s",
            Row::BusiestThread => "busiest thread's share of the leader's processor time, 256 outstanding, %",
            Row::Members => &format!("{spread} at the leader, µs"),
            Row::AtThreeMembers => &format!("{spread} at three members, µs"),
            Row::AtFiveMembers => &format!("{spread} at five members, µs"),
            Row::ServersTime => "processor time per write, 256 outstanding, all servers, µs",
            Row::MachineTime => "processor time per write, 256 outstanding, whole machine, µs",
            Row::Txn => "transactions of two conditions and two writes, 64 outstanding, /s",
            Row::Read64 => "linearizable reads, 64 outstanding, /s",
            Row::Read => "linearizable reads, 256 outstanding, /s",
            Row::Lock => "lock cycles, 8 on one lock, /s",
            Row::Watch => "write to the last of 1,000 watchers, p50 ms",
            Row::Topic => "message to the last of 1,000 subscribers on 50 connections, p50 ms",
            Row::Slow1 => "1 ms each way, 2 ms per sync: write, 1 outstanding, p50 ms",
            Row::Slow256 => "1 ms each way, 2 ms per sync: writes, 256 outstanding, /s",
            Row::Kill => "leader killed, to the next write, ms",
            Row::Freeze => "leader frozen, default timeouts, ms",
            Row::Start => "fresh cluster to the first write, ms",
            Row::Million => &format!("{} keys of 256 B, MiB per member", integer(keys)),
            Row::ColdStart => &format!("{} keys of 256 B, cold start, s", integer(keys)),
            Row::Steady => &format!("{paced}, p99.9 ms"),
            Row::Snapshot => &format!("{paced}, during snapshots, p99.9 ms"),
            Row::CatchUp => &format!("{paced}, while a new member catches up, p99.9 ms"),
            Row::Crowd => &format!("{crowd}, idle: processor time of all servers, ms/s"),
            Row::CrowdMemory => &format!("{crowd}, idle: memory of all servers, MiB"),
            Row::Rolling => &format!(
                "{crowd}: rolling restart, from the leader's SIGTERM to the last client's next write, ms"
            ),
            Row::Burst => &format!("{crowd}: all write at once, to the last write, ms"),
            Row::CrowdKill => &format!("{crowd}: leader killed, to the last client's next write, ms"),
            Row::HandOver => &format!("{crowd}: planned hand-over, to the last client's next write, ms"),
            Row::CrowdLost | Row::HandOverLost | Row::RollingLost | Row::BurstLost => {
                "of those, clients without a session or an answer"
            }
            Row::CrowdLapsed | Row::HandOverLapsed | Row::RollingLapsed | Row::BurstLapsed => {
                "of those, clients whose guard has lapsed"
            }
            Row::YoungP99 => "writes, 256 outstanding, in a young log, p99 ms",
            Row::WarmP99 => "writes, 256 outstanding, p99 ms",
            Row::WarmP50 => "writes, 256 outstanding, p50 ms",
            Row::Write1P99 => "write, 1 outstanding, p99 ms",
            Row::Write4096P50 => "writes, 4,096 outstanding, p50 ms",
            Row::Write4096P99 => "writes, 4,096 outstanding, p99 ms",
            Row::MixP50 => "90% reads and 10% writes, 256 outstanding, p50 ms",
            Row::MixP99 => "90% reads and 10% writes, 256 outstanding, p99 ms",
        };
        title.into()
    }

    /// Returns how many operations this row's load keeps outstanding.
    pub(super) fn outstanding(self) -> usize {
        match self {
            Row::Write4096 => 4_096,
            Row::Young | Row::Write256 | Row::Set256 | Row::Slow256 | Row::Read | Row::Mix => 256,
            Row::Write64 | Row::Read64 | Row::Txn => 64,
            Row::Lock => 8,
            _ => 1,
        }
    }

    /// If this row reports a latency percentile of another row's load, returns that percentile as a fraction.
    pub(super) fn quantile(self) -> Option<f64> {
        match self {
            Row::WarmP50 | Row::Write4096P50 | Row::MixP50 => Some(0.5),
            Row::Write1P99 | Row::YoungP99 | Row::WarmP99 | Row::Write4096P99 | Row::MixP99 => Some(0.99),
            _ => None,
        }
    }

    /// Whether the figure is operations per second.
    pub(super) fn is_rate(self) -> bool {
        matches!(
            self,
            Row::Young
                | Row::Write64
                | Row::Write256
                | Row::Write4096
                | Row::Set256
                | Row::Slow256
                | Row::Txn
                | Row::Read64
                | Row::Read
                | Row::Mix
                | Row::Lock
        )
    }

    /// Whether the floor can run this load. It only writes, reads and watches.
    pub(super) fn has_floor(self) -> bool {
        self.is_plain_write() || matches!(self, Row::Read | Row::Mix | Row::Watch) || self.is_slow()
    }

    /// Whether the load is one of writes, on a cluster without delays.
    pub(super) fn is_plain_write(self) -> bool {
        matches!(self, Row::Young | Row::Write1 | Row::Write64 | Row::Write256 | Row::Write4096)
    }

    /// Whether the row has many clients, each with a session.
    pub(super) fn has_crowd(self) -> bool {
        matches!(self, Row::Crowd | Row::HandOver | Row::Rolling | Row::Burst)
    }

    /// Whether the cluster has delay on its connections, and slow syncs.
    pub(super) fn is_slow(self) -> bool {
        matches!(self, Row::Slow1 | Row::Slow256)
    }

    /// Returns the rows that this row's measurement fills too.
    pub(super) fn further(self) -> &'static [Row] {
        match self {
            Row::Write1 => &[Row::Write1P99],
            Row::Write256 => {
                &[Row::WarmP50, Row::WarmP99, Row::ServersTime, Row::MachineTime, Row::BusiestThread]
            }
            Row::Write4096 => &[Row::Write4096P50, Row::Write4096P99],
            Row::Mix => &[Row::MixP50, Row::MixP99],
            Row::Members => &[Row::AtThreeMembers, Row::AtFiveMembers],
            Row::Million => &[Row::ColdStart],
            Row::Crowd => &[Row::CrowdMemory, Row::CrowdKill, Row::CrowdLost, Row::CrowdLapsed],
            Row::HandOver => &[Row::HandOverLost, Row::HandOverLapsed],
            Row::Rolling => &[Row::RollingLost, Row::RollingLapsed],
            Row::Burst => &[Row::BurstLost, Row::BurstLapsed],
            Row::Young => &[Row::YoungP99],
            _ => &[],
        }
    }
}

//! The rows of the comparison.

use crate::measure::text::integer;

pub(super) const MILLION: usize = 1_000_000;

// A round measures the rows in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Row {
    Write1,
    Write64,
    Write256,
    Txn,
    Read,
    Lock,
    Watch,
    Topic,
    Kill,
    Freeze,
    Start,
    Million,
    // The rest are further figures of the rows above.
    #[value(skip)]
    ServersTime,
    #[value(skip)]
    MachineTime,
    #[value(skip)]
    ColdStart,
}

impl Row {
    pub(super) fn title(self, keys: usize) -> String {
        let title = match self {
            Row::Write1 => "write, 1 outstanding, p50 ms",
            Row::Write64 => "writes, 64 outstanding, /s",
            Row::Write256 => "writes, 256 outstanding, /s",
            Row::ServersTime => "processor time per write, 256 outstanding, all servers, µs",
            Row::MachineTime => "processor time per write, 256 outstanding, whole machine, µs",
            Row::Txn => "transactions of two conditions and two writes, 64 outstanding, /s",
            Row::Read => "linearizable reads, 256 outstanding, /s",
            Row::Lock => "lock cycles, 8 on one lock, /s",
            Row::Watch => "write to the last of 1,000 watchers, p50 ms",
            Row::Topic => "message to the last of 1,000 subscribers on 50 connections, p50 ms",
            Row::Kill => "leader killed, to the next write, ms",
            Row::Freeze => "leader frozen, default timeouts, ms",
            Row::Start => "fresh cluster to the first write, ms",
            Row::Million => &format!("{} keys of 256 B, MiB per member", integer(keys)),
            Row::ColdStart => &format!("{} keys of 256 B, cold start, s", integer(keys)),
        };
        title.into()
    }

    /// Whether the figure is operations per second.
    pub(super) fn is_rate(self) -> bool {
        matches!(self, Row::Write64 | Row::Write256 | Row::Txn | Row::Read | Row::Lock)
    }

    /// Whether the floor can run this load. It only writes, reads and watches.
    pub(super) fn has_floor(self) -> bool {
        matches!(self, Row::Write1 | Row::Write64 | Row::Write256 | Row::Read | Row::Watch)
    }

    /// Returns the rows that this row's measurement fills too.
    pub(super) fn further(self) -> &'static [Row] {
        match self {
            Row::Write256 => &[Row::ServersTime, Row::MachineTime],
            Row::Million => &[Row::ColdStart],
            _ => &[],
        }
    }
}

//! The rows of the comparison, and the targets for Atomix.

use measure::text::integer;

pub(super) const MILLION: usize = 1_000_000;

// A round measures the rows in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Row {
    Write1,
    Write64,
    Write256,
    Read,
    Lock,
    Watch,
    Topic,
    Kill,
    Freeze,
    Start,
    Million,
    /// The second figure of `Million`.
    #[value(skip)]
    ColdStart,
}

pub(super) enum Target {
    Figure(f64),
    TimesFloor(f64),
    TimesEtcd(f64),
}

impl Row {
    pub(super) fn title(self, keys: usize) -> String {
        let title = match self {
            Row::Write1 => "write, 1 outstanding, p50 ms",
            Row::Write64 => "writes, 64 outstanding, /s",
            Row::Write256 => "writes, 256 outstanding, /s",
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

    pub(super) fn target(self) -> Target {
        match self {
            Row::Write1 => Target::TimesFloor(1.2),
            Row::Write64 | Row::Write256 | Row::Read => Target::TimesFloor(0.6),
            Row::Lock => Target::Figure(2_000.0),
            Row::Watch => Target::Figure(10.0),
            Row::Topic => Target::TimesEtcd(0.5),
            Row::Kill => Target::Figure(15.0),
            Row::Freeze | Row::Million => Target::Figure(400.0),
            Row::Start => Target::Figure(200.0),
            Row::ColdStart => Target::Figure(0.8),
        }
    }

    /// Whether the figure is operations per second. In all other rows, less is better.
    pub(super) fn is_rate(self) -> bool {
        matches!(self, Row::Write64 | Row::Write256 | Row::Read | Row::Lock)
    }
}

//! Arguments of `atomix journal`.

use std::time::Duration;

use atomix::messaging::journal::{Position, Start};
use atomix_http::json::journals::journal_start;
use clap::{ArgGroup, Args, Subcommand, ValueEnum};

use super::values::{duration, size};
use super::{At, ResourceQuery, ValueAt};

/// Arguments that give a journal its retention.
#[derive(Debug, Args)]
pub(crate) struct RetentionAt {
    #[command(flatten)]
    pub(crate) at: At,
    /// Drop each item at this age, such as 7d, even if nobody has read it
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) max_age: Duration,
    /// Maximum total size of the items, such as 64MiB. Each counts as its encoded value plus 32 bytes
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub(crate) max_bytes: u64,
    /// Whether a full journal drops its oldest items or rejects new ones
    #[arg(long, value_name = "ACTION")]
    pub(crate) when_full: Overflow,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Overflow {
    DropOldest,
    Reject,
}

/// Options that choose a place in a journal.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct JournalStart {
    /// Start after this position, at the `beginning`, or from `now` on
    #[arg(long, value_name = "POSITION", value_parser = journal_start)]
    after: Option<Start>,
    /// Start with the items that were appended in this much time before now, such as 1d
    #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with = "after")]
    ago: Option<Duration>,
}

impl From<JournalStart> for Start {
    fn from(JournalStart { after, ago }: JournalStart) -> Self {
        after.or(ago.map(Start::Ago)).unwrap_or(Start::Beginning)
    }
}

/// Arguments that identify a named reader.
#[derive(Debug, Args)]
pub(crate) struct ReaderAt {
    #[command(flatten)]
    pub(crate) look: ResourceQuery,
    /// Name of the reader
    pub(crate) reader: String,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix journal create /usage --max-age 7d --max-bytes 64MiB --when-full reject --cluster 127.0.0.1:8701
  atomix journal append /usage '{\"user\":\"ada\",\"cents\":3}' --json --cluster 127.0.0.1:8701
  atomix journal follow /usage --ago 1h --cluster 127.0.0.1:8701
  atomix journal rewind /usage billing --ago 1d --cluster 127.0.0.1:8701

`read` and `follow` print one line for each item, with its position, a tab and its value. With --json,
each line is an object with `position`, `age_ms` and `value`. They start at the beginning by default,
and exit with 1 rather than skip an item that the journal has dropped.

To process each item exactly once in a script, get your position with `reader`, and `read` after it.
Then run `atomix txn` with your writes and a `journal advance` to the last position that you read.")]
pub(crate) enum Journal {
    /// Creates a journal, unless it exists
    Create(RetentionAt),
    /// Changes the retention of a journal
    Set(RetentionAt),
    /// Appends an item, and prints its position
    Append(ValueAt),
    /// Prints the stored items
    Read {
        #[command(flatten)]
        look: ResourceQuery,
        #[command(flatten)]
        start: JournalStart,
        /// Print at most this many items
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
        limit: Option<u64>,
    },
    /// Prints the stored items, and then each new one as it arrives
    Follow {
        #[command(flatten)]
        look: ResourceQuery,
        #[command(flatten)]
        start: JournalStart,
    },
    /// Drops the oldest items, and prints how many were dropped
    Trim {
        #[command(flatten)]
        at: At,
        /// Position of the last item to drop
        #[arg(long, value_name = "POSITION")]
        through: Position,
    },
    /// Shows the retention, the size and each named reader's lag
    Status(ResourceQuery),
    /// Prints a named reader's position, and first creates the reader if it doesn't exist
    Reader {
        #[command(flatten)]
        reader: ReaderAt,
        #[command(flatten)]
        start: JournalStart,
    },
    /// Advances a named reader, or exits with 1 if it isn't at the expected position
    Advance {
        #[command(flatten)]
        reader: ReaderAt,
        /// Position at which the reader must be
        #[arg(long, value_name = "POSITION")]
        from: Position,
        /// Position of the last item that you processed
        #[arg(long, value_name = "POSITION")]
        to: Position,
    },
    /// Moves a named reader backward or forward, and prints its new position
    #[command(group = ArgGroup::new("place").args(["after", "ago"]).required(true))]
    Rewind {
        #[command(flatten)]
        reader: ReaderAt,
        #[command(flatten)]
        start: JournalStart,
    },
    /// Removes a named reader
    RemoveReader(ReaderAt),
}

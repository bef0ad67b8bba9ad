//! Arguments of `atomix log`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix log verify data/1
  atomix log inspect data/1
  atomix log dump data/1 --from 100 --to 120

Stop the server before you run these commands. They exit with 6 if a server is using the directory,
or if it isn't a data directory. They never modify the directory and don't need write access to it,
but no server can start in it while they run.")]
pub(crate) enum Log {
    /// Checks a data directory for corruption, and reports the location and impact of each problem
    #[command(after_help = "\
Examples:
  atomix log verify data/1
  atomix log verify data/1 --json

Reads every file in the directory. Exits with 0 if nothing is wrong. Otherwise, it prints one line
for each problem and exits with 6.

Leftovers from a crash, such as a partly written batch of log entries, are printed as notes and
don't count as problems. The server removes them when it next starts.")]
    Verify(LogDirectory),
    /// Summarizes a data directory, including its files and what a server would do if it started there
    #[command(after_help = "\
Examples:
  atomix log inspect data/1
  atomix log inspect data/1 --json

Lines of the summary:
  row                     A short name for the condition that the directory is in, such as `clean`.
  reason                  Why the directory is in that condition.
  next start              What a server would do if it started in this directory.
  identity                The directory's unique ID, the server's ID and the number of its Raft
                          group.
  term                    The server's Raft term, and whom it voted for in that term.
  cluster                 The ID of the cluster.
  configuration           The cluster's members, as last recorded in this directory.
  abstains                Shown if the server lost part of its log and can't vote until it is
                          repaired.
  manifest-0, manifest-1  The condition of the two copies of the directory's metadata. The copy with
                          the higher generation is newer.
  log                     The range of entries in the log, each written as index@term.
  synced to               The position up to which the log is known to have been safely written to
                          disk.

Columns of the table, which lists the log's files (called segments) and the snapshots:
  file     The file name.
  part     What the file is used for. Most files are part of the `log` or are a `snapshot`. A
           `prepared` or `spare` file is waiting to be used as a segment, and the `reserve` sets
           space aside for when the disk is full. Anything else is a segment that the server can't
           use: `atomix log verify` explains why.
  bytes    The size of the file.
  end      The offset at which the segment's last record ends.
  follows  The number of the previous segment, and the offset at which the log moves from there to
           this one.
  batches  The first and last batch in the segment. A batch is a group of records that were written
           to disk together.
  entries  The log entries that the file covers, as index@term.

Exits with 0 even if the directory is corrupt. To check for corruption, use `atomix log verify`.")]
    Inspect(LogDirectory),
    /// Prints the log's records, one per line, including those that a server would ignore
    #[command(after_help = "\
Examples:
  atomix log dump data/1 --from 100 --to 120
  atomix log dump data/1 --json

Records are printed in the order in which they are stored in the files.

Fields of each line, separated by tabs:
  index     The log index of the entry.
  term      The Raft term of the entry.
  kind      The type of record. A `trailer` marks the end of a batch, and has the index and term of
            the batch's last entry.
  standing  `served` if the record is part of the log, `replaced` if a later truncation or snapshot
            replaced it, `torn` if a crash interrupted its batch, or `not served` if a server can't
            use it, for example because it comes after corruption.
  time      The cluster time in milliseconds.
  length    The size of the payload in bytes.
  payload   The first 16 bytes of the payload in hexadecimal, or `damaged` if its checksum is wrong.
  batch     The number of the batch in which the record was written to disk.
  file      The file that contains the record.
  offset    The record's position in that file.")]
    Dump {
        #[command(flatten)]
        directory: LogDirectory,
        /// First log index to print
        #[arg(long, value_name = "INDEX", default_value_t = 0, hide_default_value = true)]
        from: u64,
        /// Last log index to print [default: the end of the log]
        #[arg(long, value_name = "INDEX", default_value_t = u64::MAX, hide_default_value = true)]
        to: u64,
    },
}

/// The arguments that all `atomix log` subcommands share.
#[derive(Debug, Args)]
pub(crate) struct LogDirectory {
    /// Data directory of a stopped server
    pub(crate) directory: PathBuf,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

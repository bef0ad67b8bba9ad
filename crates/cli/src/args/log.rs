//! `atomix log`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix log verify data/1
  atomix log inspect data/1
  atomix log dump data/1 --from 100 --to 120

Stop the server first: these commands exit with 6 while a server uses the directory, and if it is not a data directory. They change nothing, and
need no right to write. No server can start with the directory meanwhile.")]
pub(crate) enum Log {
    /// Reports what is wrong with the directory, where, and what follows from it
    #[command(after_help = "\
Examples:
  atomix log verify data/1
  atomix log verify data/1 --json

Reads all files. Exits with 0 if nothing is wrong. Otherwise it prints a line for each problem, and exits with 6. The remains of a crash, such as
an incomplete batch, are reported as not wrong: the next start removes them.")]
    Verify(LogDirectory),
    /// Prints the content: identity, term, vote, configuration, segments, snapshots, and the outcome of the
    /// next start
    #[command(after_help = "\
Examples:
  atomix log inspect data/1
  atomix log inspect data/1 --json

Exits with 0 even if the content is corrupt: see `atomix log verify`.")]
    Inspect(LogDirectory),
    /// Prints the records of the log, one a line, including those that are not served
    #[command(after_help = "\
Examples:
  atomix log dump data/1 --from 100 --to 120
  atomix log dump data/1 --json

A line has these fields, with tabs between them: index, term, kind, whether the record is served, cluster time in milliseconds, length of the
payload, its first bytes, batch, file and offset. The records come in the order of the files. `replaced` marks what a later truncation removed,
`torn` what a crash left incomplete, and `not served` what lies behind corruption. A trailer ends a batch, and names its last entry.")]
    Dump {
        #[command(flatten)]
        directory: LogDirectory,
        /// First index
        #[arg(long, value_name = "INDEX", default_value_t = 0, hide_default_value = true)]
        from: u64,
        /// Last index [default: all]
        #[arg(long, value_name = "INDEX", default_value_t = u64::MAX, hide_default_value = true)]
        to: u64,
    },
}

/// A data directory to read.
#[derive(Debug, Args)]
pub(crate) struct LogDirectory {
    /// The data directory
    pub(crate) directory: PathBuf,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

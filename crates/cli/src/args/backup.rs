//! Options of `atomix backup`.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::{ArgGroup, Args};

use super::{Cluster, Output};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("verifies").args(["verified", "keep"]))]
#[command(mut_arg("cluster", |cluster| cluster.required(false).required_unless_present("verified")))]
pub(crate) struct Backup {
    /// File to write, or `-` for standard output. With --keep, the directory to write to
    pub(crate) file: PathBuf,
    /// Backup for `verify` or `inspect` to read, or `-` for standard input
    #[arg(value_name = "BACKUP")]
    pub(crate) verified: Option<PathBuf>,
    /// Write a new backup to the directory and verify it, then delete all but this many of the cluster's
    /// backups. The disk needs space for two more backups than you keep
    #[arg(long, value_name = "NUMBER", conflicts_with = "output")]
    pub(crate) keep: Option<NonZeroUsize>,
    /// Accept a backup that contains resource types unknown to this build, as long as its checksums are valid
    #[arg(long, requires = "verifies")]
    pub(crate) allow_unknown_kinds: bool,
    /// Print JSON
    #[arg(long, conflicts_with = "keep")]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
    // `--output json` sets `json`. The option is declared here because `keep` refers to it.
    #[command(flatten)]
    _output: Output,
}

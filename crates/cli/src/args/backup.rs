//! Options of `atomix backup`.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::{ArgGroup, Args};

use super::Cluster;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("verifies").args(["verified", "keep"]))]
pub(crate) struct Backup {
    /// The file to write, or - for standard output. With --keep, a directory
    pub(crate) file: PathBuf,
    /// After `verify` or `inspect`: the backup to read, or - for standard input
    #[arg(value_name = "BACKUP")]
    pub(crate) verified: Option<PathBuf>,
    /// Write a new file into the directory, verify it, and then remove all but this many backups of the cluster.
    /// The volume needs room for two more
    #[arg(long, value_name = "NUMBER", conflicts_with = "output")]
    pub(crate) keep: Option<NonZeroUsize>,
    /// Accept a backup whose checksums are right, also if this program lacks kinds of resources
    #[arg(long, requires = "verifies")]
    pub(crate) allow_unknown_kinds: bool,
    /// Print JSON
    #[arg(long, conflicts_with = "keep")]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}

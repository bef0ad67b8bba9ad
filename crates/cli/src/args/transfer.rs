//! Options of `atomix export` and `atomix import`.

use std::path::PathBuf;

use atomix::resource::{full_path, is_valid_path};
use clap::Args;

use super::Cluster;

#[derive(Debug, Args)]
#[command(mut_arg("cluster", |cluster| cluster.required(false).required_unless_present("from")))]
#[command(after_help = "\
Examples:
  atomix export /team --cluster 127.0.0.1:8701 > team.jsonl
  atomix export /users --from atomix.backup | atomix import - --cluster 127.0.0.1:8701

The export shows one point in time. From a cluster, it needs the right `manage` at /, and disk space for a backup in TMPDIR.
Locks, elections, groups and the like are left out. Exits with 1 if there is nothing at the path, or a resource
whose data only a backup can hold.")]
pub(crate) struct Export {
    /// A resource or a folder, such as /team. / stands for all
    #[arg(value_parser = folder)]
    pub(crate) path: String,
    /// Read this backup instead of a cluster; - is standard input
    #[arg(long, value_name = "BACKUP")]
    pub(crate) from: Option<PathBuf>,
    /// Leave out resources that can't be exported, such as a program's own kinds
    #[arg(long)]
    pub(crate) allow_incomplete: bool,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  atomix import team.jsonl --dry-run --cluster 127.0.0.1:8701
  atomix import team.jsonl --to /team-copy --cluster 127.0.0.1:8701

The command checks the whole file and compares it with the cluster before it writes. It removes nothing. Exits with 2
if the file has a fault, and with 1 if the cluster has other content and no option says what to do. Nothing is changed
then. After an interruption or exit code 4, run the same command again: it adds what is missing, and no task twice.")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct Import {
    /// What `atomix export` has written, or - for standard input
    pub(crate) file: PathBuf,
    /// Import at this path instead of the one that was exported
    #[arg(long, value_name = "PATH", value_parser = folder)]
    pub(crate) to: Option<String>,
    /// Print what would change, and change nothing. Needs the right `write` for a queue that does not exist yet
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Replace entries, values and settings that differ from the file
    #[arg(long, conflicts_with = "skip_existing")]
    pub(crate) overwrite: bool,
    /// Keep what differs from the file, and add no tasks to a queue that has some
    #[arg(long)]
    pub(crate) skip_existing: bool,
    /// Add the tasks also to a queue that has some
    #[arg(long)]
    pub(crate) append: bool,
    /// Don't raise this cluster's fencing tokens and ids above those of the exported one
    #[arg(long)]
    pub(crate) allow_lower_tokens: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}

/// Reads a path that may be a folder, and so may end with a slash.
pub(crate) fn folder(text: &str) -> Result<String, String> {
    let path = full_path(text.strip_suffix('/').unwrap_or(text));
    match text {
        "/" => Ok(text.into()),
        _ if is_valid_path(&path) => Ok(path.into()),
        _ => Err(atomix::ResourceError::BadPath(path.into()).to_string()),
    }
}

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

An export is a consistent copy of the data at one point in time. To export from a running cluster,
you need the `manage` permission at /, and enough free space in TMPDIR for a backup of the whole
cluster.

Resources that only describe connected clients, such as locks, elections and groups, are left out.

ID generators and rate limiters are left out too. Shards and semaphores are exported without their
members and holders, and a task that is in progress is exported as a waiting task.

Exits with 1 if there is nothing at the path, or if the path contains a resource that can't be
exported, such as a custom resource. Use `atomix backup` to save those, or skip them with
--allow-incomplete.")]
pub(crate) struct Export {
    /// Resource or folder to export, such as /team. Use / to export everything
    #[arg(value_parser = folder)]
    pub(crate) path: String,
    /// Export from this backup instead of from a running cluster. Use `-` for standard input
    #[arg(long, value_name = "BACKUP")]
    pub(crate) from: Option<PathBuf>,
    /// Skip resources that can't be exported, such as custom resources, instead of failing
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

Before it writes anything, the command validates the whole file and compares it with the data in the
cluster. An import never deletes data.

Columns of the report, which counts the file's lines for each resource:
  path         The resource's path in the cluster.
  kind         The resource type.
  new          Lines whose data wasn't in the cluster yet.
  same         Lines whose data was already in the cluster.
  overwritten  Lines that replaced different data, because of --overwrite.
  skipped      Lines that were left out, because of --skip-existing, because their TTL has passed
               since the export, or because a task's key was already in use.
  conflicts    Lines that conflict with the data in the cluster.

Exits with 2 if the file is invalid, and with 1 if it conflicts with data in the cluster. In both
cases, nothing is imported. To resolve conflicts, use --overwrite, --skip-existing or --append.

If the import is interrupted or exits with 4, run the same command again. It imports whatever is
still missing, and doesn't add any task twice.

A queue remembers the `origin` field of each task that it has imported. To add the same tasks a
second time, remove that field from the file, which works once for each export. Restoring the source
cluster changes the origins, so you must then retry with the original file instead of a new export.

Imported entries get new versions, and imported tasks get new IDs. Before it imports from another
cluster, the command raises this cluster's fencing tokens and IDs above the exported ones, which
needs the `manage` permission at /. Otherwise, you only need permission to make the same writes. The
command keeps a copy of its input in TMPDIR.

If the exported cluster was ever restored from a backup, raising the tokens permanently pushes all
task IDs and generated IDs in this cluster past 2^53, which JavaScript can only read as strings. If
this cluster has other data, the import therefore fails unless you pass --allow-large-ids.")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct Import {
    /// File written by `atomix export`, or `-` for standard input
    pub(crate) file: PathBuf,
    /// Import to this path instead of the path that was exported
    #[arg(long, value_name = "PATH", value_parser = folder)]
    pub(crate) to: Option<String>,
    /// Show what would change without changing anything. For a queue that doesn't exist yet, this still
    /// requires the `write` permission
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Overwrite entries, values and settings in the cluster that differ from the file
    #[arg(long, conflicts_with = "skip_existing")]
    pub(crate) overwrite: bool,
    /// Keep data in the cluster that differs from the file, and don't add tasks to queues that already have
    /// some
    #[arg(long)]
    pub(crate) skip_existing: bool,
    /// Add the file's tasks even to queues that already have tasks
    #[arg(long)]
    pub(crate) append: bool,
    /// Give entries the TTLs that they had in the export, instead of subtracting the export's age. This
    /// brings back entries that have expired since
    #[arg(long)]
    pub(crate) keep_ttls: bool,
    /// Don't advance this cluster's fencing tokens and IDs past those of the exported cluster
    #[arg(long)]
    pub(crate) allow_lower_tokens: bool,
    /// Raise this cluster's IDs past 2^53 if the export requires it, even if other applications use the
    /// cluster
    #[arg(long, conflicts_with = "allow_lower_tokens")]
    pub(crate) allow_large_ids: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}

/// Parses the path of a resource or folder, allowing a trailing slash.
pub(crate) fn folder(text: &str) -> Result<String, String> {
    let path = full_path(text.strip_suffix('/').unwrap_or(text));
    match text {
        "/" => Ok(text.into()),
        _ if is_valid_path(&path) => Ok(path.into()),
        _ => Err(atomix::ResourceError::BadPath(path.into()).to_string()),
    }
}

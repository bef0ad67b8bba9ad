//! `atomix backup` and `atomix restore`.

mod inspection;
mod rotation;
mod stream;

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

use atomix::backup::{BackupError, Checked, NotSaved, Restore, Restored, Saved, restore_between};
use atomix::host::files::{self, Need};
use atomix::resource::Registry;
use atomix::{DirectoryProblem, Error};

use self::stream::Stream;
use crate::args::{Backup, Cluster};
use crate::client::session;
use crate::exit::{Failure, Result, bail, denial, failure, has_obstacle, note, print_report, say};
use crate::output::durations::rough;
use crate::output::text::{message, name};
use crate::server::storages::Storages;
use crate::signals;

/// The file name that stands for standard input or standard output.
const STDIO_NAME: &str = "-";
/// The name of the `verify` subcommand. If no other argument follows, `verify` is instead taken as the name
/// of the backup file to write.
const VERIFY: &str = "verify";
/// The `inspect` subcommand, which is parsed in the same way as `VERIFY`.
const INSPECT: &str = "inspect";
/// Words that users are likely to try as subcommands. They are rejected so that the command doesn't write a
/// backup under such a name by accident.
const GUESSED_COMMANDS: &[&str] =
    &["list", "ls", "show", "status", "info", "check", "help", "restore", "delete", "remove", "rm", "prune"];
/// The maximum number of resources to name in a message.
const MAX_NAMED_RESOURCES: usize = 20;
/// The advice to print if this binary can't read the state in a backup or data directory.
const OTHER_PROGRAM: &str = "use the same binary that the servers ran";

/// Runs `atomix backup FILE`, `atomix backup verify BACKUP` or `atomix backup inspect BACKUP`.
pub(crate) async fn run(args: &Backup, register: impl FnOnce(Registry) -> Registry) -> Result {
    let Backup { file, keep, allow_unknown_kinds, json, cluster, .. } = args;
    match (&args.verified, file.to_str(), keep) {
        // Reject a word that looks like a subcommand, unless a file with that name exists. A job that already
        // writes its backups to that file must keep working.
        (_, Some(word), None) if GUESSED_COMMANDS.contains(&word) && !file.exists() => bail!(
            Usage,
            "`atomix backup` has no `{word}` command, because backups are plain files. List them with \
             `ls`, check one with `atomix backup inspect FILE`, or restore one with `atomix restore \
             FILE`. To write a backup with that name, use ./{word}"
        ),
        (None, _, None) => write(file, cluster, *json).await,
        (None, _, Some(keep)) => rotation::run(args, *keep, register).await,
        (Some(backup), Some(INSPECT), _) => inspection::run(backup, args, register),
        (Some(_), Some(VERIFY), _) if *json => {
            bail!(Usage, "`atomix backup verify` has no JSON output; use `atomix backup inspect FILE --json`")
        }
        (Some(backup), Some(VERIFY), _) => verify(backup, *allow_unknown_kinds, register),
        _ => bail!(Usage, "too many files: use `atomix backup FILE` or `atomix backup verify FILE`"),
    }
}

async fn write(file: &Path, cluster: &Cluster, is_json: bool) -> Result {
    if let Some(stream) = Stream::open(file, cluster.timeout).await? {
        return stream.write(cluster).await;
    }
    let saved = session::with(cluster, async |atomix| {
        // Handle signals by dropping the future, which removes the unfinished file.
        signals::unless_interrupted(async {
            let (saved, cluster) = atomix.save_unreported(file).await.map_err(not_written)?;
            atomix.report_backup(cluster).await;
            Ok(saved)
        })
        .await
    });
    let saved = saved.await?;
    if saved.is_overtaken() {
        note(
            "another `atomix backup` wrote a newer backup to the same file in the meantime, so the newer \
             one was kept",
        );
    }
    note_set_aside(&saved);
    if let Some(loss) = saved.lost_access() {
        note(&format!("warning: the backup is complete, but {loss}"));
    }
    if let Some(word @ (VERIFY | INSPECT)) = file.to_str() {
        note(&format!("wrote a backup named `{word}`; to check a backup, use `atomix backup {word} FILE`"));
    }
    let (file, index) = (file.display().to_string(), saved.index());
    let text = format!("{file}: saved the state through entry {index}\n");
    print_report(is_json, serde_json::json!({ "file": file, "index": index.0 }), text);
    Ok(())
}

fn note_set_aside(saved: &Saved) {
    if let Some(aside) = saved.set_aside() {
        let aside = aside.display();
        note(&format!(
            "the previous backup was kept as {aside}, because it came from other servers or has newer log \
             entries than this cluster. Check that --cluster is correct and that the cluster hasn't lost data"
        ));
    }
}

fn not_written(NotSaved { error, is_disk_full }: NotSaved) -> Failure {
    match error {
        Error::Settings(reason) if is_disk_full => failure!(
            Usage,
            "{reason}; no backup was made, because the disk needs space for both the new backup and the \
             existing ones. Enlarge the volume, or keep fewer backups. If you remove files, keep the \
             newest backup and never touch a data directory"
        ),
        Error::Settings(reason) => failure!(Usage, "{reason}; no backup was made"),
        error => denial::of_manager(error),
    }
}

fn verify(backup: &Path, allows_unknown_kinds: bool, register: impl FnOnce(Registry) -> Registry) -> Result {
    let name = name_of(backup);
    match check(backup, allows_unknown_kinds, register)? {
        Checked::Restorable(summary) => {
            let (cluster, index, bytes) = (summary.cluster(), summary.index(), summary.state_bytes());
            say!(
                "{name}: nothing is wrong: it contains the state of cluster {cluster} through entry \
                 {index}, {bytes} bytes"
            );
            say!("{name}: Atomix {} or later can restore it", summary.version());
        }
        Checked::UnknownKinds(kinds) => say!("{}; to restore it, {OTHER_PROGRAM}", unknown(&name, &kinds)),
    }
    Ok(())
}

fn check(
    backup: &Path,
    allows_unknown_kinds: bool,
    register: impl FnOnce(Registry) -> Registry,
) -> Result<Checked> {
    let name = name_of(backup);
    if is_directory(backup) {
        bail!(
            DataDirectory,
            "{name} is a directory, not a backup: to check a data directory, run `atomix log verify {name}`"
        );
    }
    match atomix::backup::check(open(backup)?, register).map_err(|error| refused(backup, error))? {
        Checked::UnknownKinds(kinds) if !allows_unknown_kinds => {
            let finding = unknown(&name, &kinds);
            bail!(
                DataDirectory,
                "{finding}; {OTHER_PROGRAM}, or add --allow-unknown-kinds to rely on the checksums alone"
            )
        }
        checked => Ok(checked),
    }
}

fn unknown(name: &str, kinds: &[String]) -> String {
    let kinds = message(kinds.join(", "));
    format!(
        "{name}: the checksums are correct, but this binary can't check the contents, because it doesn't \
         support these resource types: {kinds}"
    )
}

/// Runs `atomix restore`.
pub(crate) fn restore(
    source: &Path,
    data_dir: &Path,
    keeps_ttls: bool,
    register: impl FnOnce(Registry) -> Registry,
    storages: Storages<'_>,
) -> Result {
    let unusable = |error| refused(source, error);
    let options = Restore::new().keep_ttls(keeps_ttls);
    let reported = |restored: Restored| {
        if !keeps_ttls {
            report_expired(&restored);
        }
        restored.last_entry()
    };
    let last = match (storages, is_directory(source)) {
        (Storages::Own(own), true) => {
            restore_between(own(source)?, own(data_dir)?, register).map_err(unusable)?
        }
        (Storages::Own(own), false) => {
            reported(options.to_storage(open(source)?, own(data_dir)?, register).map_err(unusable)?)
        }
        (_, true) => {
            atomix::restore(source, data_dir, register).map_err(|error| not_restored(error, source))?
        }
        (_, false) => reported(options.to_directory(open(source)?, data_dir, register).map_err(unusable)?),
    };
    let directory = data_dir.display();
    let last = last.index;
    say!(
        "{directory}: restored as a new cluster with the state through entry {last}; any later writes are \
         not included"
    );
    say!("{}", atomix::advice::AFTER_RESTORE);
    say!(
        "for fixed roles, start the restored server with: atomix serve --listen HOST:PORT --bootstrap HOST:PORT --data-dir {directory}"
    );
    Ok(())
}

fn report_expired(restored: &Restored) {
    let Some(age) = restored.age() else {
        return note(
            "warning: the backup's time is missing or implausible, so TTLs and delays continue where they \
             were in the backup, and entries that have expired since are back",
        );
    };
    let expired = restored.expired();
    if expired.is_empty() {
        return;
    }
    let named =
        expired.iter().take(MAX_NAMED_RESOURCES).map(|(path, count)| format!("{count} in {}", name(path)));
    let more = expired.len().saturating_sub(MAX_NAMED_RESOURCES);
    let places = Vec::from_iter(named.chain((more > 0).then(|| format!("the rest in {more} more"))));
    note(&format!(
        "the backup is {} old, so {} of its entries have expired and weren't restored ({}). If a clock is \
         wrong or you want them back, restore into another directory with --keep-ttls",
        rough(age),
        expired.values().sum::<u64>(),
        places.join(", ")
    ));
}

fn is_directory(source: &Path) -> bool {
    source.as_os_str() != STDIO_NAME && source.is_dir()
}

fn name_of(backup: &Path) -> String {
    if backup.as_os_str() == STDIO_NAME { "standard input".into() } else { backup.display().to_string() }
}

pub(crate) fn open(backup: &Path) -> Result<Box<dyn Read>> {
    if backup.as_os_str() != STDIO_NAME {
        return Ok(Box::new(File::open(backup).map_err(|error| refused(backup, error.into()))?));
    }
    if io::stdin().is_terminal() {
        bail!(
            Usage,
            "standard input is a terminal: pipe a backup into the command, or pass a file name, such as ./-"
        );
    }
    Ok(Box::new(io::stdin()))
}

/// Converts an error from verifying or restoring a backup, and adds advice.
pub(crate) fn refused(backup: &Path, error: BackupError) -> Failure {
    let advice = match error {
        BackupError::Directory(error) => return not_restored(error, backup),
        BackupError::Io(_) if let Some((_, cause)) = files::obstacle(backup, Need::Read) => &cause.clone(),
        BackupError::Io(_) => "check the path and its permissions",
        BackupError::Foreign(_) => {
            "pass an unmodified file written by `atomix backup`, or pipe one in and pass `-`"
        }
        BackupError::OtherVersion => "use the version of atomix that wrote it",
        BackupError::Unreadable(_) => OTHER_PROGRAM,
        _ => {
            "copy the file again, or use another backup. You can check a backup with `atomix backup verify \
             FILE`"
        }
    };
    failure!(DataDirectory, "{}: {error}; {advice}", name_of(backup))
}

/// Converts an error about a directory that a restore can't read or write, and adds advice. The default
/// advice doesn't apply here, because it is written for a server that is starting.
fn not_restored(error: Error, source: &Path) -> Failure {
    let Error::DataDirectory { path, problem, .. } = &error else { return error.into() };
    let need = if path == source { Need::ReadDirectory } else { Need::WriteDirectory };
    let advice = match problem {
        _ if has_obstacle(&error, need) => return failure!(DataDirectory, "{error}"),
        DirectoryProblem::InUse => "stop the server or restore command that is using the directory",
        _ if path != source => {
            "nothing was restored: check the directory's permissions and free space, or choose another \
             --data-dir"
        }
        DirectoryProblem::Corrupt => &format!(
            "run `atomix log verify {}` for details. Keep this directory, and restore from another server's \
             data directory instead. If there is none, use a backup, which may be older",
            path.display()
        ),
        DirectoryProblem::Failing => "check the disk and the file permissions",
        DirectoryProblem::OtherVersion | DirectoryProblem::Unreadable => OTHER_PROGRAM,
        _ => "pass a backup file, or the readable data directory of a stopped server",
    };
    failure!(DataDirectory, "{error}; {advice}")
}

//! Explains a permission error by finding its *obstacle*: the file or directory whose owner or mode denies
//! access.

use std::fs::{self, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use atomix_protocol::text::{brief, shell_word};
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;

use super::users::user;
use super::{LINKS, LOCK, Need, follow_links, is_data_directory};

const READ: Access = Access::READ_OK;
const WRITE: Access = Access::WRITE_OK;
const ENTER: Access = Access::EXEC_OK;
/// The sticky bit. In a directory with this bit, only root and the owner of the file or the directory can
/// replace a file.
const STICKY: u32 = 0o1000;

/// The obstacle's path and a message with the cause and the fix, or `None` if there is no obstacle.
type Found = Option<(PathBuf, String)>;

/// The process whose permissions are being checked. Tests substitute another user.
pub(super) struct Process {
    pub(super) user: u32,
    pub(super) is_denied: fn(&Path, Access) -> bool,
}

impl Process {
    pub(super) fn current() -> Self {
        // Ask the kernel, so that groups, access control lists and capabilities are taken into account.
        let is_denied =
            |path: &Path, access| accessat(CWD, path, access, AtFlags::EACCESS) == Err(Errno::ACCESS);
        Process { user: rustix::process::geteuid().as_raw(), is_denied }
    }

    /// Describes the obstacle at `path`. Suggests `chmod` if the process owns it, and `remedy` otherwise.
    fn report(&self, path: &Path, more: &str, access: Access, remedy: &str) -> Found {
        let found = fs::metadata(path).ok()?;
        let (shown, own, mode) = (brief(path.display()), user(self.user), found.mode() & 0o7777);
        let text = if found.uid() == self.user {
            let bits = [(READ, 'r'), (WRITE, 'w'), (ENTER, 'x')].into_iter();
            let bits = String::from_iter(bits.filter(|(bit, _)| access.contains(*bit)).map(|(_, name)| name));
            let command = format!("chmod u+{bits} {}", word(path));
            format!(
                "this process runs as user {own} and owns {shown}, but mode {mode:04o} denies the owner access; \
                 run `{command}`"
            )
        } else {
            let owner = user(found.uid());
            format!(
                "{shown} belongs to user {owner} and has mode {mode:04o}{more}, but this process runs as user \
                 {own}; {remedy}"
            )
        };
        Some((path.into(), text))
    }
}

pub(super) fn find(path: &Path, need: Need, process: &Process) -> Found {
    let path = follow_links(path).ok()?;
    if let Some(closed) = inaccessible_ancestor(&path, process, LINKS) {
        let remedy =
            format!("use another location, or give all users access with `chmod a+x {}`", word(&closed));
        return process.report(&closed, "", ENTER, &remedy);
    }
    let own = user(process.user);
    let access = if need == Need::Write { WRITE } else { READ };
    match (need, fs::metadata(&path)) {
        (Need::Replace, found) => in_replacing(&path, found.ok(), process),
        (Need::WriteDirectory, Err(error)) if error.kind() == ErrorKind::NotFound => {
            let parent = path.ancestors().find(|parent| parent.exists())?;
            let remedy = format!("as root, create the directory with `install -d -o {own} {}`", word(&path));
            (process.is_denied)(parent, WRITE).then(|| process.report(parent, "", WRITE, &remedy))?
        }
        (Need::ReadDirectory | Need::WriteDirectory, Ok(found)) if found.is_dir() => {
            in_directory(&path, need, process)
        }
        (_, Ok(found)) if (process.is_denied)(&path, access) => {
            let command = format!("chown {own} {}", word(&path));
            let owner = user(found.uid());
            let remedy = format!(
                "run the process as {owner} or, if the file should belong to {own}, run `{command}` as root"
            );
            process.report(&path, "", access, &remedy)
        }
        _ => None,
    }
}

/// Returns the outermost ancestor of `path` that the process can't enter, following symbolic links.
fn inaccessible_ancestor(path: &Path, process: &Process, links: usize) -> Option<PathBuf> {
    let ancestors = Vec::from_iter(path.ancestors().skip(1));
    let closed = ancestors.into_iter().rev().find(|ancestor| (process.is_denied)(ancestor, ENTER))?;
    let target = follow_links(closed).ok()?;
    if target == closed || links == 0 {
        return target.is_dir().then_some(target);
    }
    inaccessible_ancestor(&target, process, links - 1).or(Some(target))
}

fn in_replacing(path: &Path, found: Option<Metadata>, process: &Process) -> Found {
    let directory = path.ancestors().skip(1).find(|directory| directory.exists())?;
    let around = fs::metadata(directory).ok()?;
    let remedy = |owner| {
        format!(
            "run the process as {}, or choose a directory that {} can write to",
            user(owner),
            user(process.user)
        )
    };
    if (process.is_denied)(directory, READ | WRITE) {
        return process.report(directory, "", READ | WRITE, &remedy(around.uid()));
    }
    let owner = found?.uid();
    let is_protected = around.mode() & STICKY != 0 && ![0, owner, around.uid()].contains(&process.user);
    is_protected.then(|| process.report(path, "", WRITE, &remedy(owner)))?
}

fn in_directory(directory: &Path, need: Need, process: &Process) -> Found {
    let access = if need == Need::WriteDirectory { READ | WRITE } else { READ };
    let listed = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut files = Vec::from_iter(listed.map(|item| item.path()).filter(|file| file.is_file()));
    // Only suggest `chown -R` for a data directory or one that looks empty. The user may have specified a
    // directory such as `/var/lib` by mistake.
    let is_for_data = is_data_directory(directory) || is_empty_or_unreadable(directory);
    files.retain(|file| is_for_data && (process.is_denied)(file, access));
    files.sort_by_key(|file| (!file.ends_with(LOCK), file.clone()));
    let (first, access, more) = match &files[..] {
        _ if (process.is_denied)(directory, access | ENTER) => (directory, access | ENTER, String::new()),
        [] => return None,
        [file] => (&**file, access, String::new()),
        [file, rest @ ..] => {
            (&**file, access, format!(" (this process can't use {} of the other files either)", rest.len()))
        }
    };
    let own = user(process.user);
    let owner = user(fs::metadata(first).ok()?.uid());
    let remedy = match need {
        Need::WriteDirectory if is_for_data => format!(
            "if the directory is meant for this server, run `chown -R {own} {}` as root",
            word(&directory.canonicalize().ok()?)
        ),
        Need::WriteDirectory => {
            "the directory contains files that don't belong to a server, so choose a dedicated directory instead"
                .into()
        }
        // Don't suggest `chown` if this process only needs to read, because changing the owner would lock out
        // the server that uses the directory.
        _ => format!("run the process as {owner}"),
    };
    process.report(first, &more, access, &remedy)
}

/// Returns whether the directory can't be listed, or contains nothing but `lost+found`, as a new file system
/// does.
fn is_empty_or_unreadable(directory: &Path) -> bool {
    fs::read_dir(directory).into_iter().flatten().flatten().all(|item| item.file_name() == "lost+found")
}

fn word(path: &Path) -> String {
    shell_word(&brief(path.display()))
}

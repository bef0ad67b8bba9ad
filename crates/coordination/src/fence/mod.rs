//! A fencing check for external stores, which rejects requests that carry a previous holder's token.

pub mod file;

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use atomix_host::files::{self, Need};
use atomix_resource::{Effect, HasEffect};
use thiserror::Error;

use self::file::{FILE_BYTES, Step};
use crate::token::Token;

/// A check that protects data outside Atomix by rejecting requests from previous holders of a lock.
///
/// A request from a previous holder can arrive after the next holder has started its work. To guard against
/// this, your store passes the fencing token of each request to [`Fence::check`]. The fence remembers the
/// highest token it has seen and rejects lower ones, so the previous holder is shut out as soon as the first
/// request from the new holder arrives.
///
/// For this to be safe, you must follow three rules:
///
/// - **Check reads as well as writes.** Otherwise, the new holder could read the data, a late write from the
///   previous holder could still be accepted, and the new holder would then overwrite that write without
///   having seen it.
/// - **Make the check and the operation atomic.** No other request may run between the two. Keep the fence
///   behind the same mutex as the data that it protects, or in the same task.
/// - **Use a separate fence for each lock.** Comparing the tokens of different locks says nothing about who
///   holds either one.
///
/// A fence never contacts the cluster, so it also accepts a number that the lock never issued. For data
/// stored in Atomix, use a handle's `fenced` method instead, which checks the token against the lock itself.
#[doc = example!(r#"
let mut fence = Fence::in_memory();
// Simulate a paused holder: keep its token, but drop its guard so that the lock is released.
let paused = lock.lock().await?.token();
let present = lock.lock().await?;

fence.check(present.token())?;
fence.check(present.token())?;
let refused = fence.check(paused).unwrap_err();
assert_eq!(refused, FenceError::Stale { token: paused, greatest: present.token() });
"#)]
#[derive(Debug)]
pub struct Fence {
    greatest: Token,
    file: Option<FenceFile>,
}

/// An error returned by a [`Fence`]. You must reject the request that you were checking.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum FenceError {
    /// The token belongs to a previous holder, because the fence has already seen a higher one.
    #[error("token {token} is out of date: a holder with token {greatest} has been here")]
    Stale {
        /// The token that was rejected.
        token: Token,
        /// The highest token that the fence has seen.
        greatest: Token,
    },
    /// Another `Fence` already has this file open.
    #[error("the fence file {0} is in use by another `Fence`")]
    InUse(PathBuf),
    /// The file is corrupt, or is not a fence file. The file was left unchanged.
    #[error("{0} is not a fence file, or is corrupt")]
    #[doc(alias = "Corrupt")]
    Damaged(PathBuf),
    /// The fence's file can't be read or written.
    ///
    /// After a failed write, the fence can't tell which token is on disk. It therefore rejects all tokens
    /// until you open it again.
    #[error("the fence file {path} can't be used: {reason}")]
    Unusable {
        /// The path of the file.
        path: PathBuf,
        /// The error reported by the operating system.
        reason: String,
    },
}

atomix_resource::effect_methods!(FenceError);

/// The effect of a `FenceError` is always `NotDone`, because the application must reject the request whenever
/// the fence returns an error.
impl HasEffect for FenceError {
    fn effect(&self) -> Effect {
        match self {
            FenceError::Stale { .. }
            | FenceError::InUse(_)
            | FenceError::Damaged(_)
            | FenceError::Unusable { .. } => Effect::NotDone,
        }
    }
}

#[derive(Debug)]
struct FenceFile {
    path: PathBuf,
    folder: PathBuf,
    /// The lock file that keeps a second `Fence` from opening the same path. Locking the fence file itself
    /// wouldn't work, because every write replaces that file.
    _exclusive: File,
    /// The error message of a failed write. Once this is set, the fence rejects every token.
    failed: Option<String>,
}

impl Fence {
    /// Creates a fence that keeps its token in memory.
    ///
    /// The token is forgotten when the process exits, so use this fence only for data that is also kept in
    /// memory.
    #[must_use]
    pub fn in_memory() -> Self {
        Fence { greatest: Token::NONE, file: None }
    }

    /// Opens a fence that stores its token in the file at `path`, so that the token survives restarts.
    ///
    /// The file is created if it doesn't exist. [`Fence::check`] writes each new token durably before it
    /// returns. If you delete the file, the fence forgets its token.
    ///
    /// Only one `Fence` can have the file open at a time. This is enforced with a second file, which has
    /// `.lock` appended to its name and is never removed.
    ///
    /// A new file is readable only by its owner. An existing file keeps its owner, group and mode. If `path`
    /// is a symbolic link, the link is preserved and the token is stored in the file that it points to.
    #[doc = example!(r#"
# let directory = std::env::temp_dir().join(format!("atomix-fence-example-{}", std::process::id()));
# std::fs::create_dir_all(&directory)?;
let path = directory.join("backups");
Fence::in_file(&path)?.check(Token::from(12))?;

let mut reopened = Fence::in_file(&path)?;
assert!(reopened.check(Token::from(11)).is_err());
# std::fs::remove_dir_all(&directory)?;
"#)]
    /// # Errors
    /// - [`FenceError::InUse`] if another fence has the file open.
    /// - [`FenceError::Damaged`] if the file is corrupt.
    /// - [`FenceError::Unusable`] if the file can't be read or written.
    pub fn in_file(path: impl AsRef<Path>) -> Result<Self, FenceError> {
        let path = path.as_ref();
        let unusable = |error: io::Error| unusable(path, &error);
        // Resolve the path now, so that it remains valid if the application changes its working directory.
        let absolute = files::follow_links(path).map_err(unusable)?;
        let Some(folder) = absolute.parent().filter(|_| absolute.file_name().is_some()) else {
            return Err(unusable(io::ErrorKind::IsADirectory.into()));
        };
        let folder = folder.to_owned();
        let exclusive = open_lock(&absolute).map_err(unusable)?;
        match exclusive.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(FenceError::InUse(path.to_owned())),
            Err(TryLockError::Error(error)) => return Err(unusable(error)),
        }
        let greatest = match read(&absolute) {
            Ok(bytes) => {
                file::decode(&bytes).map(Token::from).ok_or_else(|| FenceError::Damaged(path.to_owned()))?
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Token::NONE,
            Err(error) => return Err(unusable(error)),
        };
        let file = FenceFile { path: absolute, folder, _exclusive: exclusive, failed: None };
        Ok(Fence { greatest, file: Some(file) })
    }

    /// Checks a request's fencing token, and accepts it if it is at least as high as every token seen so far.
    ///
    /// The same token can be accepted any number of times, since a holder usually sends many requests.
    #[doc = example!(r#"
let guard = lock.lock().await?;
let mut fence = Fence::in_memory();
fence.check(guard.token())?; // If the check passes, you can carry out the holder's request.
"#)]
    /// # Errors
    /// Returns [`FenceError::Stale`] if the fence has seen a higher token, and [`FenceError::Unusable`] if it
    /// can't write its file. You must reject the request in both cases.
    pub fn check(&mut self, token: Token) -> Result<(), FenceError> {
        if let Some(file) = &self.file
            && let Some(reason) = &file.failed
        {
            return Err(FenceError::Unusable { path: file.path.clone(), reason: reason.clone() });
        }
        if token < self.greatest {
            return Err(FenceError::Stale { token, greatest: self.greatest });
        }
        if token > self.greatest {
            if let Some(file) = &mut self.file {
                file.write(token)?;
            }
            self.greatest = token;
        }
        Ok(())
    }

    /// Returns the highest token that the fence has accepted, or `None` if it hasn't accepted any.
    #[must_use]
    pub fn greatest(&self) -> Option<Token> {
        (self.greatest > Token::NONE).then_some(self.greatest)
    }
}

impl FenceFile {
    fn write(&mut self, token: Token) -> Result<(), FenceError> {
        self.replace(token).map_err(|error| {
            self.failed = Some(error.to_string());
            unusable(&self.path, &error)
        })
    }

    /// Atomically and durably replaces the fence file with one that stores `token`.
    fn replace(&self, token: Token) -> io::Result<()> {
        let new = beside(&self.path, "new");
        let mut file = None;
        for step in file::replace(token.into()) {
            match step {
                Step::Clear => match std::fs::remove_file(&new) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                    _ => {}
                },
                Step::Create(content) => {
                    let options = &mut OpenOptions::new();
                    let created = file.insert(open_private(options.write(true).create_new(true), &new)?);
                    created.write_all(content.as_bytes())?;
                    if let Some(loss) = files::inherit(created, &self.path)? {
                        tracing::warn!("{loss}");
                    }
                }
                Step::Sync => file.take().map_or(Ok(()), |file: File| file.sync_all())?,
                Step::Rename => std::fs::rename(&new, &self.path)?,
                Step::SyncFolder => sync_folder(&self.folder)?,
            }
        }
        Ok(())
    }
}

/// Opens or creates the lock file for the fence file at `fence`.
///
/// A new lock file inherits the fence file's ownership, so that the owner can still open the fence after root
/// has used it.
fn open_lock(fence: &Path) -> io::Result<File> {
    let path = beside(fence, "lock");
    match open_private(OpenOptions::new().write(true).create_new(true), &path) {
        Ok(lock) => files::inherit(&lock, fence).map(|_| lock),
        // Fall back to read-only access, which is enough to lock a file on most file systems.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            OpenOptions::new().write(true).open(&path).or_else(|_| File::open(&path))
        }
        Err(error) => Err(error),
    }
}

/// Reads a fence file. Reading stops one byte past the expected length, which is enough to detect a file that
/// is too long.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn beside(path: &Path, extension: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".");
    name.push(extension);
    name.into()
}

/// Opens a file. On Unix, a newly created file is readable and writable only by its owner.
fn open_private(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(options, 0o600);
    options.open(path)
}

/// Flushes a directory to make a rename durable. Does nothing on non-Unix systems, where `File::open` can't
/// open a directory.
fn sync_folder(folder: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(folder)?.sync_all() } else { Ok(()) }
}

fn unusable(path: &Path, error: &io::Error) -> FenceError {
    let lock = beside(&files::follow_links(path).unwrap_or_else(|_| path.into()), "lock");
    let needs = [(path, Need::Read), (&*lock, Need::Read), (path, Need::Replace)];
    let cause = needs.into_iter().find_map(|(path, need)| files::explain(error, path, need));
    let reason = cause.map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"));
    FenceError::Unusable { path: path.to_owned(), reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(token: u64) -> Token {
        Token::from(token)
    }

    fn check(fence: &mut Fence) {
        assert_eq!(fence.greatest(), None);
        for passes in [5, 5, 9, 9, 10] {
            assert_eq!(fence.check(token(passes)), Ok(()));
        }
        let stale = FenceError::Stale { token: token(9), greatest: token(10) };
        assert_eq!(fence.check(token(9)), Err(stale));
        assert_eq!((fence.check(token(10)), fence.greatest()), (Ok(()), Some(token(10))));
    }

    #[test]
    fn nothing_passes_behind_a_greater_token() {
        check(&mut Fence::in_memory());
        let folder = tempfile::tempdir().unwrap();
        check(&mut Fence::in_file(folder.path().join("fence")).unwrap());
    }

    #[test]
    fn a_fence_in_a_file_remembers() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("fence");
        Fence::in_file(&path).unwrap().check(token(300)).unwrap();
        assert_eq!(
            std::fs::read_to_string(&path).unwrap(),
            "atomix-fence-1 000000000000012c fffffffffffffed3\n"
        );
        // A crash in the middle of the next write.
        std::fs::write(folder.path().join("fence.new"), "atomix-fe").unwrap();
        let mut fence = Fence::in_file(&path).unwrap();
        assert_eq!(fence.greatest(), Some(token(300)));
        assert!(fence.check(token(299)).is_err());
        fence.check(token(301)).unwrap();
        drop(fence);
        assert_eq!(Fence::in_file(&path).unwrap().greatest(), Some(token(301)));
    }

    #[cfg(unix)]
    #[test]
    fn the_files_are_the_owner_s_alone() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("fence");
        let mut fence = Fence::in_file(&path).unwrap();
        fence.check(token(1)).unwrap();
        for path in [&path, &beside(&path, "lock")] {
            assert_eq!(std::fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600, "{path:?}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn a_link_stays_and_its_file_keeps_owner_group_and_mode() {
        use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
        let folder = tempfile::tempdir().unwrap();
        let (path, link) = (folder.path().join("fence"), folder.path().join("link"));
        symlink("fence", &link).unwrap();
        Fence::in_file(&link).unwrap().check(token(1)).unwrap();
        std::fs::remove_file(beside(&path, "lock")).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o660)).unwrap();
        // Only root can do this. Other users test the mode.
        let _ = chown(&path, Some(54_321), Some(54_322));
        let identity =
            |path: &Path| path.metadata().map(|file| (file.uid(), file.gid(), file.mode())).unwrap();
        let before = identity(&path);
        let mut fence = Fence::in_file(&link).unwrap();
        fence.check(token(2)).unwrap();
        assert_eq!(Fence::in_file(&path).unwrap_err(), FenceError::InUse(path.clone()));
        drop(fence);
        assert!(link.is_symlink());
        assert_eq!([identity(&path), identity(&beside(&path, "lock"))], [before; 2]);
        assert_eq!(Fence::in_file(&path).unwrap().greatest(), Some(token(2)));
    }

    #[test]
    fn a_second_one_on_the_same_file_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("fence");
        let mut fence = Fence::in_file(&path).unwrap();
        fence.check(token(1)).unwrap();
        assert_eq!(Fence::in_file(&path).unwrap_err(), FenceError::InUse(path.clone()));
        fence.check(token(2)).unwrap();
        assert_eq!(Fence::in_file(&path).unwrap_err(), FenceError::InUse(path.clone()));
        drop(fence);
        assert_eq!(Fence::in_file(&path).unwrap().greatest(), Some(token(2)));
    }

    #[test]
    fn what_a_fence_never_wrote_is_refused_and_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("fence");
        let whole = file::encode(300);
        let mut corrupt: Vec<Vec<u8>> =
            (0..whole.len()).map(|end| whole.as_bytes()[..end].to_vec()).collect();
        corrupt.extend((0..whole.len()).map(|place| {
            let mut bytes = whole.clone().into_bytes();
            bytes[place] ^= 1;
            bytes
        }));
        corrupt.extend([
            whole.to_uppercase().into_bytes(),
            format!("{whole}\n").into_bytes(),
            vec![0xff; 49],
        ]);
        for bytes in corrupt {
            std::fs::write(&path, &bytes).unwrap();
            assert_eq!(Fence::in_file(&path).unwrap_err(), FenceError::Damaged(path.clone()), "{bytes:?}");
            assert_eq!(std::fs::read(&path).unwrap(), bytes);
        }
    }

    #[test]
    fn after_a_failed_write_nothing_passes_until_it_is_opened_again() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("fence");
        let mut fence = Fence::in_file(&path).unwrap();
        fence.check(token(1)).unwrap();
        // Something blocks the next write, and is then removed.
        let obstacle = beside(&path, "new");
        std::fs::create_dir(&obstacle).unwrap();
        assert!(matches!(fence.check(token(2)), Err(FenceError::Unusable { .. })));
        std::fs::remove_dir(&obstacle).unwrap();
        for refused in [1, 2, 3] {
            assert!(matches!(fence.check(token(refused)), Err(FenceError::Unusable { .. })));
        }
        drop(fence);
        let mut fence = Fence::in_file(&path).unwrap();
        assert_eq!((fence.greatest(), fence.check(token(2))), (Some(token(1)), Ok(())));
    }

    #[test]
    fn a_fence_needs_a_place_for_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let nowhere = folder.path().join("nowhere/fence");
        assert!(matches!(Fence::in_file(nowhere), Err(FenceError::Unusable { .. })));
        assert!(matches!(Fence::in_file("/"), Err(FenceError::Unusable { .. })));
        let occupied = folder.path().join("folder");
        std::fs::create_dir(&occupied).unwrap();
        assert!(matches!(Fence::in_file(occupied), Err(FenceError::Unusable { .. })));
    }
}

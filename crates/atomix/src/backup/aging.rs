//! Restoring a backup, and accounting for the time that has passed since it was taken (T4).

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;
use std::time::{Duration, SystemTime};

use atomix_protocol::EntryId;
use atomix_resource::Registry;
use atomix_server::{Remains, ServerError};
use atomix_storage::Storage;

use super::restoring::{create, read, refuse_occupied};
use super::{BackupError, Header};
use crate::Error;
use crate::families::families;

/// The precision of a backup's time, which is rounded down.
const TIME_PRECISION: Duration = Duration::from_secs(1);
/// The start of 2024, in Unix time. A backup with an earlier time came from a machine whose clock wasn't set.
const EARLIEST: Duration = Duration::from_hours(473_352);
/// The resource types that can shrink without losing data, for example because a waiting request times out.
const UNREPORTED_KINDS: [&str; 9] =
    ["barrier", "election", "etcd", "latch", "lock", "queue", "rate-limiter", "semaphore", "shards"];

/// Restores a backup with options, and reports what expired.
///
/// A restore advances cluster time by the age of the backup, according to this machine's clock. Entries whose
/// TTLs have passed since the backup therefore remain expired, and delayed tasks are due at their original
/// times. The timers of custom resources fire during the restore if they have become due.
///
/// Locks, tasks in progress, etcd leases and an upgrade hold never end sooner because of the backup's age.
///
/// ```no_run
/// # fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use atomix::backup::Restore;
///
/// let backup = std::fs::File::open("atomix.backup")?;
/// let restored = Restore::new().to_directory(backup, "data/new", |registry| registry)?;
/// for (path, entries) in restored.expired() {
///     println!("{entries} entries of {path} expired");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default)]
#[must_use]
pub struct Restore {
    keeps_ttls: bool,
}

/// The result of a [`Restore`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    last: EntryId,
    age: Option<Duration>,
    expired: BTreeMap<String, u64>,
}

impl Restored {
    /// Returns the ID of the last log entry that the new cluster takes over from the old one.
    #[must_use]
    pub fn last_entry(&self) -> EntryId {
        self.last
    }

    /// Returns how far the restore advanced cluster time.
    ///
    /// Returns `None` if you chose to [keep the TTLs](Restore::keep_ttls), or if the backup's time is
    /// missing, implausibly early or in the future. TTLs and delays then continue where they were in the
    /// backup.
    #[must_use]
    pub fn age(&self) -> Option<Duration> {
        self.age
    }

    /// Returns the paths of the resources in which entries expired, each with the number of those entries.
    ///
    /// For a custom resource, the number is how many [entries](crate::ResourceSize::entries) it has lost.
    #[must_use]
    pub fn expired(&self) -> &BTreeMap<String, u64> {
        &self.expired
    }
}

impl Restore {
    /// Returns a restore with the default options.
    pub fn new() -> Self {
        Restore::default()
    }

    /// Sets whether TTLs and delays continue where they were in the backup, instead of counting the backup's
    /// age. This brings back entries that have expired since. The default is `false`.
    pub fn keep_ttls(mut self, keep: bool) -> Self {
        self.keeps_ttls = keep;
        self
    }

    /// Restores a backup into `data_dir`, like [`restore_from`](super::restore_from).
    ///
    /// # Errors
    /// Fails for the same reasons as that function.
    pub fn to_directory(
        self,
        mut backup: impl Read,
        data_dir: impl AsRef<Path>,
        register: impl FnOnce(Registry) -> Registry,
    ) -> Result<Restored, BackupError> {
        let data_dir = data_dir.as_ref();
        // Claim the directory before reading the stream, which may be slow. Otherwise, a server could form an
        // empty cluster in the directory in the meantime.
        let directory =
            refuse_occupied(data_dir).and_then(|()| create(data_dir)).map_err(BackupError::Directory)?;
        let (remains, header) = read(&mut backup)?;
        let fill = |storage: &mut dyn Storage| self.fill(remains, &header, storage, register(families()));
        super::restoring::fill(directory, fill).map_err(|error| failure(Some(data_dir), error))
    }

    /// Restores a backup into an empty custom storage, like [`restore_into`](super::restore_into).
    ///
    /// # Errors
    /// Fails for the same reasons as that function.
    pub fn to_storage(
        self,
        mut backup: impl Read,
        mut storage: Box<dyn Storage>,
        register: impl FnOnce(Registry) -> Registry,
    ) -> Result<Restored, BackupError> {
        let (remains, header) = read(&mut backup)?;
        self.fill(remains, &header, &mut *storage, register(families())).map_err(|error| failure(None, error))
    }

    fn fill(
        self,
        remains: Remains,
        header: &Header,
        storage: &mut dyn Storage,
        mut registry: Registry,
    ) -> Result<Restored, ServerError> {
        let loaded = remains.load(&mut registry)?;
        let age = header.time().filter(|_| !self.keeps_ttls).and_then(|time| age(time, SystemTime::now()));
        let mut expired = if age.is_some() { entries(&registry) } else { BTreeMap::new() };
        let last = loaded.restore(age.unwrap_or_default(), storage, &mut registry)?;
        let left = if age.is_some() { entries(&registry) } else { BTreeMap::new() };
        expired.retain(|path, count| {
            *count = count.saturating_sub(left.get(path).copied().unwrap_or(0));
            *count > 0
        });
        Ok(Restored { last, age, expired })
    }
}

/// Returns a lower bound on the age of a backup, or `None` if its time can't be right.
fn age(time: SystemTime, now: SystemTime) -> Option<Duration> {
    let age = now.duration_since(time).ok().filter(|_| time >= SystemTime::UNIX_EPOCH + EARLIEST)?;
    Some(age.saturating_sub(TIME_PRECISION))
}

/// Counts the entries of the resources in which entries can expire.
fn entries(registry: &Registry) -> BTreeMap<String, u64> {
    let sizes = registry.all_sizes().into_iter().filter(|size| !UNREPORTED_KINDS.contains(&&*size.kind));
    sizes.map(|size| (size.path, size.entries)).collect()
}

pub(super) fn failure(data_dir: Option<&Path>, error: ServerError) -> BackupError {
    match error {
        ServerError::Restore(reason) => BackupError::Unreadable(reason),
        error => BackupError::Directory(Error::starting(data_dir, error)),
    }
}

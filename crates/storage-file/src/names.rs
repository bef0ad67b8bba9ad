//! The names of the files in a data directory.

use std::path::Path;
use std::sync::Arc;

use atomix_protocol::{EntryId, Index, Term};
use atomix_storage::StorageError;

/// The file that a process locks while it uses the directory. A server never removes the file. The operating
/// system releases the lock when the process exits, even after a crash.
pub(crate) const LOCK: &str = "lock";
/// The two copies of the manifest.
pub(crate) const MANIFESTS: [&str; 2] = ["manifest-0", "manifest-1"];
/// The spare segment, a file that the log no longer needs and will reuse as its next segment.
pub(crate) const SPARE: &str = "spare.seg";
/// The reserve, a file that becomes a segment only when the disk has no space for a new one.
pub(crate) const RESERVE: &str = "reserve.seg";
/// The sync mark, which records how far the log was synced.
pub(crate) const MARK: &str = "mark";
/// A snapshot that is being written, or that is finished but not published.
pub(crate) const UNPUBLISHED: &str = "snapshot.tmp";
/// A new manifest copy or sync mark that is about to replace a corrupt or missing one.
pub(crate) const REPLACEMENT: &str = "replacement.tmp";
/// A marker file that exists until a restore into the directory is complete. The `.snap` extension makes
/// older versions, which don't know about the marker, reject the directory too.
pub(crate) const UNFINISHED_RESTORE: &str = "unfinished-restore.snap";
/// A marker file that exists while a removed member's files are being renamed to set them aside. The `.snap`
/// extension makes older versions, which don't know about the marker, reject the directory.
pub(crate) const SETTING_ASIDE: &str = "setting-aside.snap";
/// The suffix of files that were set aside.
const SET_ASIDE: &str = ".removed";
/// An empty file that keeps versions before 0.1.3 from using an upgraded directory. They reject the directory
/// because of the file's extension, and show the file's name in their error message.
///
/// The file is created before the version [`mark`](atomix_protocol::mark) is stored in the log or a snapshot.
pub(crate) const VERSION_MARK: &str = "keep-this-file-and-start-atomix-0.1.3-or-later.snap";

/// Returns the name of a log segment.
pub(crate) fn segment(id: u64) -> String {
    format!("log-{id:016x}.seg")
}

/// Remembers the name of one segment, because formatting it would be a sixth of the work of a small write.
#[derive(Default)]
pub(crate) struct SegmentName(Option<(u64, Arc<str>)>);

impl SegmentName {
    pub(crate) fn of(&mut self, id: u64) -> Arc<str> {
        self.0.take_if(|(known, _)| *known != id);
        self.0.get_or_insert_with(|| (id, segment(id).into())).1.clone()
    }
}

pub(crate) fn is_segment(name: &str) -> bool {
    name.starts_with("log-")
}

/// Returns the name of a published snapshot.
pub(crate) fn snapshot(last: EntryId) -> String {
    format!("snapshot-{:016x}-{:016x}.snap", last.index.0, last.term.0)
}

/// Returns the new name for a file that is being set aside. Files that are set aside together form a numbered
/// `set`, and the name includes that number for every set but the first.
pub(crate) fn set_aside(name: &str, set: u64) -> String {
    if set == 1 { format!("{name}{SET_ASIDE}") } else { format!("{name}.{set}{SET_ASIDE}") }
}

/// Returns the number of the set that a file belongs to, or `None` if the file wasn't set aside.
pub(crate) fn set_of(name: &str) -> Option<u64> {
    let name = name.strip_suffix(SET_ASIDE)?;
    if has_data(name) {
        return Some(1);
    }
    let (name, set) = name.rsplit_once('.')?;
    set.parse::<u32>().ok().filter(|_| has_data(name)).map(u64::from)
}

/// The files in a data directory, grouped by purpose.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Listing {
    /// The number and file length of each segment, in ascending order.
    pub(crate) segments: Vec<(u64, u64)>,
    /// The last entry and file length of each published snapshot, in ascending order of index.
    pub(crate) snapshots: Vec<(EntryId, u64)>,
    /// Lengths of the two copies of the manifest.
    pub(crate) manifests: [Option<u64>; 2],
    /// Length of the spare segment.
    pub(crate) spare: Option<u64>,
    /// Length of the reserve.
    pub(crate) reserve: Option<u64>,
    /// Length of the mark file.
    pub(crate) mark: Option<u64>,
    /// Whether there is an unpublished snapshot.
    pub(crate) unpublished: bool,
    /// Whether there is a [`VERSION_MARK`].
    pub(crate) has_version_mark: bool,
}

impl Listing {
    /// Classifies a directory's files by name. Unknown files are ignored, unless they have the extension of a
    /// segment or snapshot.
    ///
    /// # Errors
    /// Returns [`StorageError::Foreign`] if an unknown file has such an extension, and
    /// `StorageError::Unusable` if a restore or a call to `set_aside` was interrupted.
    pub(crate) fn of(files: Vec<(String, u64)>) -> Result<Listing, StorageError> {
        let mut listing = Listing::default();
        for (name, length) in files {
            if name == MARK {
                listing.mark = Some(length);
            } else if let Some(copy) = MANIFESTS.iter().position(|manifest| *manifest == name) {
                listing.manifests[copy] = Some(length);
            } else if name == SPARE {
                listing.spare = Some(length);
            } else if name == RESERVE {
                listing.reserve = Some(length);
            } else if name == UNPUBLISHED {
                listing.unpublished = true;
            } else if name == VERSION_MARK {
                listing.has_version_mark = true;
            } else if let Some(id) = parse_segment(&name) {
                listing.segments.push((id, length));
            } else if let Some(last) = parse_snapshot(&name) {
                listing.snapshots.push((last, length));
            } else if name == UNFINISHED_RESTORE {
                let reason = "a restore into this directory was interrupted: run `atomix restore` with this \
                     directory again";
                return Err(StorageError::Unusable(reason.into()));
            } else if name == SETTING_ASIDE {
                let reason = "the server that uses this directory was interrupted while moving old data \
                     aside: restart that server so that it can finish";
                return Err(StorageError::Unusable(reason.into()));
            } else if has_our_extension(&name) {
                return Err(StorageError::Foreign(format!(
                    "the directory contains {name}, which is named like an Atomix data file but is not one"
                )));
            }
        }
        listing.segments.sort_unstable();
        listing.snapshots.sort_unstable_by_key(|(last, _)| (last.index, last.term));
        Ok(listing)
    }
}

/// Returns whether `name` is one of the files that a server creates, other than the lock file and files that
/// were set aside.
pub(crate) fn is_ours(name: &str) -> bool {
    [MARK, SPARE, RESERVE, UNPUBLISHED, REPLACEMENT, UNFINISHED_RESTORE, SETTING_ASIDE, VERSION_MARK]
        .contains(&name)
        || has_data(name)
}

/// Returns `true` if `path` is in a data directory and has a file name that is reserved for the server.
///
/// Writing any other file to such a path would destroy data or prevent the server from starting.
#[must_use]
pub fn is_reserved(path: &Path) -> bool {
    let Some(name) = path.file_name().and_then(|name| name.to_str()) else { return false };
    let is_data_directory = MANIFESTS.iter().any(|manifest| path.with_file_name(manifest).exists());
    is_data_directory && (name == LOCK || is_ours(name) || has_our_extension(name))
}

/// Returns whether `name` has the extension of a segment or a snapshot.
fn has_our_extension(name: &str) -> bool {
    name.ends_with(".seg") || name.ends_with(".snap")
}

/// Returns whether `name` is a manifest copy, a log segment or a published snapshot.
pub(crate) fn has_data(name: &str) -> bool {
    MANIFESTS.contains(&name) || parse_segment(name).is_some() || is_snapshot(name)
}

pub(crate) fn is_snapshot(name: &str) -> bool {
    parse_snapshot(name).is_some()
}

fn parse_segment(name: &str) -> Option<u64> {
    number(name.strip_prefix("log-")?.strip_suffix(".seg")?)
}

fn parse_snapshot(name: &str) -> Option<EntryId> {
    let (index, term) = name.strip_prefix("snapshot-")?.strip_suffix(".snap")?.split_once('-')?;
    Some(EntryId::new(Term(number(term)?), Index(number(index)?)))
}

/// Parses a number in a file name. Only the exact form that we write is accepted, so two different names
/// can't refer to the same segment or snapshot.
fn number(text: &str) -> Option<u64> {
    let number = u64::from_str_radix(text, 16).ok()?;
    (format!("{number:016x}") == text).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing(names: &[&str]) -> Result<Listing, StorageError> {
        Listing::of(names.iter().map(|name| ((*name).to_owned(), 1)).collect())
    }

    #[test]
    fn names_come_back_in_order() {
        let older = EntryId::new(Term(9), Index(5));
        let newer = EntryId::new(Term(2), Index(0x10));
        let names =
            [segment(0x10), segment(9), snapshot(newer), snapshot(older), MARK.into(), UNPUBLISHED.into()];
        let others = [MANIFESTS[1], SPARE, RESERVE, "lock", "notes.txt"];
        let names: Vec<&str> = names.iter().map(String::as_str).chain(others).collect();
        assert!(names.iter().all(|name| is_ours(name) || ["lock", "notes.txt"].contains(name)));
        let listing = listing(&names).unwrap();
        assert_eq!(listing.segments, [(9, 1), (0x10, 1)]);
        assert_eq!(listing.snapshots, [(older, 1), (newer, 1)]);
        assert_eq!((listing.mark, listing.unpublished), (Some(1), true));
        assert_eq!((listing.manifests, listing.spare, listing.reserve), ([None, Some(1)], Some(1), Some(1)));
    }

    #[test]
    fn files_that_are_not_ours() {
        assert_eq!(listing(&["lock", "log-1.txt", "README"]), Ok(Listing::default()));
        for name in
            ["other.seg", "log-1.seg", "log-000000000000000G.seg", "log-+000000000000001.seg", "x.snap"]
        {
            assert!(matches!(listing(&[name]), Err(StorageError::Foreign(_))), "{name}");
            assert!(!is_ours(name), "{name}");
        }
    }
}

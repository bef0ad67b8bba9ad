//! Detects a data directory that was restored from a copy since the last process used it.
//!
//! A server can tell that its files were copied, but not whether the copy is outdated, so it may still vote.
//! Together with a lagging voter, it can elect a leader that lacks committed entries. A third voter then
//! seals its directory, unless it has restarted and no longer knows that they were committed. Forbidding
//! copies to vote would leave a cluster without a leader after all of its directories moved to new disks.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The maximum number of bytes to read from the file.
const BYTES: usize = 256;
/// Prefix of the line with the time at which a copy was detected.
// Other versions match on this text, so never reword it.
const COPIED: &str = "copied ";
/// The largest difference that we tolerate between a file's `ctime` and the time at which we wrote the file.
const MAX_CLOCK_SKEW: Duration = Duration::from_millis(100);
/// How long we keep reporting a restored directory as a copy, even across restarts, unless the server
/// acknowledges the copy first. A server may restart before its cluster has started the waiting period.
const COPY_STATUS_DURATION: Duration = Duration::from_secs(3_600);
/// How many times to try recording the write time. An attempt fails if a busy machine delays it by more than
/// [`MAX_CLOCK_SKEW`].
const MAX_ATTEMPTS: usize = 3;

/// Returns `true` if the directory that contains `file` may have been restored from a copy since the previous
/// call.
///
/// `file` must be open for reading and writing, and you must not store anything else in it. This function
/// also returns `true` for a new file, and if the operating system can't provide the necessary metadata.
///
/// The function records the file's inode, creation time and last write time in the file itself. A program
/// that copies a file can't preserve its creation time or set its change time (`ctime`). A copy is therefore
/// detected both when it is in a new directory and when it overwrites the original files. Once a copy is
/// detected, the function keeps returning `true` for an hour, or until you call [`acknowledge_copy`].
///
/// Rolling back an entire volume preserves all of these values, so this function can't detect it.
#[must_use]
// Implements S13 of protocol/sessions.md.
pub fn may_be_a_copy(file: &File) -> bool {
    compare(file).unwrap_or(true)
}

/// Makes [`may_be_a_copy`] stop reporting the copy that it detected in `file`.
///
/// Errors are ignored, because they can at worst cause an unnecessary waiting period.
pub fn acknowledge_copy(file: &File) {
    if read(file).is_ok_and(|text| text.contains(COPIED))
        && let Ok(metadata) = file.metadata()
    {
        let _ = describe(file, &place(&metadata), "");
    }
}

fn read(file: &File) -> io::Result<String> {
    let mut bytes = [0; BYTES];
    let length = file.read_at(&mut bytes, 0)?;
    Ok(std::str::from_utf8(&bytes[..length]).unwrap_or_default().into())
}

/// Returns the line with the file's inode and creation time. The time is zero if the file system has none.
fn place(metadata: &Metadata) -> String {
    // Other versions match on this text, so never reword it.
    format!("inode {} born {}\n", metadata.ino(), metadata.created().and_then(nanoseconds).unwrap_or(0))
}

fn compare(file: &File) -> io::Result<bool> {
    let metadata = file.metadata()?;
    let place = place(&metadata);
    let before = read(file)?;
    let (before, copied) =
        before.split_once(COPIED).map_or((&*before, None), |(before, at)| (before, Some(at)));
    let stayed = match before.strip_prefix(&*place) {
        None => false,
        // The file has no `written` line. Either an older version wrote the file, or `describe` left the line
        // out because it couldn't set the file's timestamps to match. A copy can get the same inode, so
        // only the creation time can then rule out a copy.
        Some("") => metadata.created().is_ok(),
        Some(written) => {
            let time = metadata.modified()?;
            written == line(time)? && is_changed_at(file, time)?
        }
    };
    let now = nanoseconds(SystemTime::now())?;
    // An empty file counts too, because a copy may have left the file out.
    let copied = if stayed { copied.and_then(|at| at.trim_end().parse().ok()) } else { Some(now) };
    let copied = copied.filter(|at: &u128| now.saturating_sub(*at) < COPY_STATUS_DURATION.as_nanos());
    // Ignore errors, because the disk may be full. The file may then keep its old contents.
    let _ = describe(file, &place, &copied.map_or_else(String::new, |at| format!("{COPIED}{at}\n")));
    Ok(copied.is_some())
}

/// Durably writes three lines to the file: its inode and creation time (`place`), the current time, and
/// `copied`, which may be empty. Omits the current time if the file's timestamps can't be set to match it.
fn describe(file: &File, place: &str, copied: &str) -> io::Result<()> {
    for _ in 0..MAX_ATTEMPTS {
        let now = SystemTime::now();
        write(file, &[place, &line(now)?, copied].concat())?;
        file.set_modified(now)?;
        if file.metadata()?.modified()? == now && is_changed_at(file, now)? {
            return file.sync_all();
        }
    }
    write(file, &[place, copied].concat())?;
    file.sync_all()
}

fn write(file: &File, text: &str) -> io::Result<()> {
    // Overwrite the file in place, so that a power failure can't leave it empty.
    file.write_all_at(text.as_bytes(), 0)?;
    file.set_len(text.len() as u64)
}

fn line(written: SystemTime) -> io::Result<String> {
    // Other versions match on this text, so never reword it.
    Ok(format!("written {}\n", nanoseconds(written)?))
}

/// Returns whether the file's `ctime` is close to `time`. Programs can't set the `ctime`, so a copied file
/// has a newer one.
fn is_changed_at(file: &File, time: SystemTime) -> io::Result<bool> {
    let metadata = file.metadata()?;
    let changed = i128::from(metadata.ctime()) * 1_000_000_000 + i128::from(metadata.ctime_nsec());
    let apart = changed.abs_diff(nanoseconds(time)? as i128);
    Ok(apart <= MAX_CLOCK_SKEW.as_nanos())
}

fn nanoseconds(time: SystemTime) -> io::Result<u128> {
    Ok(time.duration_since(UNIX_EPOCH).map_err(io::Error::other)?.as_nanos())
}

#[cfg(test)]
mod tests {
    use std::fs::OpenOptions;
    use std::path::Path;

    use super::*;

    fn check_file(path: &Path) -> bool {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).truncate(false).open(path);
        may_be_a_copy(&file.expect("the file opens"))
    }

    fn acknowledge(path: &Path) {
        acknowledge_copy(&OpenOptions::new().read(true).write(true).open(path).expect("the file opens"));
    }

    /// Creates the file as the first start of a server does.
    fn create(path: &Path) {
        assert!(check_file(path), "a new file counts as a copy");
        acknowledge(path);
    }

    // Rule: S13
    #[test]
    fn a_copy_without_the_file_is_remembered() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("lock");
        assert!(check_file(&path));
        assert!(check_file(&path), "a restart before the copy was acknowledged");
    }

    #[test]
    fn the_description_keeps_its_released_wording() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("lock");
        std::fs::write(&path, "the description of another file").expect("writes");
        assert!(check_file(&path));
        let without_numbers = |text: String| text.replace(|c: char| c.is_ascii_digit(), "");
        // Without exact times, the second line is left out.
        let text = without_numbers(std::fs::read_to_string(&path).expect("reads"));
        assert_eq!(text.replace("written \n", ""), "inode  born \ncopied \n");
        assert_eq!(line(UNIX_EPOCH).expect("a valid time"), "written 0\n");
    }

    // Rule: S13
    #[test]
    fn a_copy_is_told_from_what_stayed_in_place() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (original, copy) = (directory.path().join("lock"), directory.path().join("copy"));
        create(&original);
        assert!(!check_file(&original), "a restart");
        std::fs::copy(&original, &copy).expect("copies");
        std::fs::remove_file(&original).expect("removes");
        // The file may get the same inode again.
        std::fs::copy(&copy, &original).expect("copies back");
        assert!(check_file(&original) && check_file(&copy));
        assert!(check_file(&original), "a restart soon after the copy was detected");
        acknowledge(&original);
        assert!(!check_file(&original), "a restart after the copy was acknowledged");
    }

    #[test]
    fn a_moved_directory_is_no_copy() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (before, after) = (directory.path().join("before"), directory.path().join("after"));
        std::fs::create_dir(&before).expect("a directory");
        create(&before.join("lock"));
        let is_known = !check_file(&before.join("lock"));
        std::thread::sleep(2 * MAX_CLOCK_SKEW);
        std::fs::rename(&before, &after).expect("moves");
        assert_eq!(!check_file(&after.join("lock")), is_known);
    }

    /// As `cp -a copy/. data/` does.
    #[test]
    fn a_copy_over_the_files_that_were_there_is_recognised() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("lock");
        create(&path);
        if check_file(&path) {
            return; // This file system stores no creation time.
        }
        let copy = std::fs::read(&path).expect("reads");
        let time = std::fs::metadata(&path).expect("reads");
        std::thread::sleep(2 * MAX_CLOCK_SKEW);
        assert!(!check_file(&path), "a restart");
        let original = OpenOptions::new().write(true).open(&path).expect("the file opens");
        write(&original, std::str::from_utf8(&copy).expect("text")).expect("writes");
        original.set_modified(time.modified().expect("a time")).expect("sets the time");
        assert!(check_file(&path));
        assert!(check_file(&path), "a restart soon after the copy was detected");
    }

    #[test]
    fn the_file_of_an_earlier_version_is_accepted() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("lock");
        create(&path);
        let written = std::fs::read_to_string(&path).expect("reads");
        let (place, _) = written.split_once('\n').expect("two lines");
        std::fs::write(&path, format!("{place}\n")).expect("writes");
        assert!(!check_file(&path));
    }
}

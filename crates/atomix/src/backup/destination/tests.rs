use std::io::Write;
use std::os::unix::fs::symlink;

use super::*;
use crate::backup::format::tests::{backup, backup_at};

/// A run that has written its draft.
struct Run(Target, LockedFile);

impl Run {
    fn new(path: &Path, bytes: &[u8]) -> Run {
        let target = Target::new(path, Duration::from_millis(50)).unwrap();
        let draft = target.draft().unwrap();
        (&draft.file).write_all(bytes).unwrap();
        Run(target, draft)
    }

    fn end(self) -> Result<Saved, String> {
        self.0.publish(&self.1).map_err(|error| error.to_string())
    }
}

/// Returns a directory, and its only file with a backup of cluster 7 through entry 5.
fn place() -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("nightly");
    Run::new(&path, &backup(7, 5)).end().unwrap();
    (directory, path)
}

fn files(directory: &tempfile::TempDir) -> usize {
    fs::read_dir(directory).unwrap().count()
}

#[test]
fn of_overlapping_runs_the_later_state_stays_in_any_order() {
    for (first, second) in [(8, 9), (9, 8)] {
        let (directory, path) = place();
        let runs = [first, second].map(|index| Run::new(&path, &backup(7, index)));
        let [_, saved] = runs.map(|run| run.end().unwrap());
        assert_eq!(
            saved,
            Saved { index: Index(9), is_overtaken: second < first, set_aside: None, lost_access: None }
        );
        assert_eq!((fs::read(&path).unwrap(), files(&directory)), (backup(7, 9), 1));
    }
}

#[test]
fn a_later_backup_that_is_damaged_is_replaced() {
    let (_directory, path) = place();
    let run = Run::new(&path, &backup(7, 8));
    fs::write(&path, backup(7, 9).strip_suffix(b"e").unwrap()).unwrap();
    assert_eq!(run.end().unwrap().index(), Index(8));
    assert_eq!(fs::read(&path).unwrap(), backup(7, 8));
}

#[test]
fn a_slow_run_does_not_replace_the_new_backup_of_another_cluster() {
    let (_directory, path) = place();
    let slow = Run::new(&path, &backup(7, 90));
    Run::new(&path, &backup(8, 6)).end().unwrap();
    assert!(slow.end().unwrap_err().contains("different cluster's backup"));
    assert_eq!(fs::read(&path).unwrap(), backup(8, 6));
}

#[test]
fn another_history_destroys_no_backup() {
    for (address, cluster, term, index) in [
        ("production", 7, 1, 2),
        ("production", 8, 1, 2),
        ("production", 8, 1, 90),
        ("production", 7, 0, 90),
        ("staging", 7, 2, 90),
    ] {
        let (_directory, path) = place();
        let [first, second] = [index, index + 1].map(|index| backup_at(address, cluster, term, index));
        let saved = Run::new(&path, &first).end().unwrap();
        assert_eq!(fs::read(&path).unwrap(), first);
        assert_eq!(Run::new(&path, &second).end().unwrap().set_aside(), None);
        assert_eq!(fs::read(saved.set_aside().unwrap()).unwrap(), backup(7, 5));
    }
}

#[test]
fn a_cluster_that_keeps_moving_does_not_fill_the_disk() {
    let (directory, path) = place();
    for (address, index) in [("a", 6), ("b", 7), ("c", 8)] {
        Run::new(&path, &backup_at(address, 7, 1, index)).end().unwrap();
    }
    let kept = fs::read(path.with_extension("other-members")).unwrap();
    assert_eq!((kept, files(&directory)), (backup_at("b", 7, 1, 7), 2));
}

#[test]
fn a_draft_that_does_not_verify_replaces_nothing() {
    let (directory, path) = place();
    let error = Run::new(&path, backup(7, 9).strip_suffix(b"e").unwrap()).end().unwrap_err();
    assert!(error.contains("truncated"), "{error}");
    assert_eq!((fs::read(&path).unwrap(), files(&directory)), (backup(7, 5), 1));
}

#[test]
fn only_the_leftovers_of_killed_runs_are_removed() {
    let (directory, path) = place();
    let running = Run::new(&path, &backup(7, 9));
    let names =
        [".atomix-backup-00000000000000ab.partial", ".atomix-backup-notes.partial", "nightly.partial"];
    let paths = names.map(|name| directory.path().join(name));
    for path in &paths {
        fs::write(path, "x").unwrap();
    }
    Run::new(&directory.path().join("other"), &backup(7, 6)).end().unwrap();
    assert_eq!(paths.map(|path| path.exists()), [false, true, true]);
    running.end().unwrap();
}

#[test]
fn a_run_that_holds_the_lock_keeps_others_from_renaming() {
    let (directory, path) = place();
    let name = format!("{PREFIX}{:016x}.lock", crc32c::crc32c(b"nightly"));
    let lock = LockedFile::create(directory.path().join(name)).unwrap().unwrap();
    assert!(Run::new(&path, &backup(7, 9)).end().unwrap_err().contains("another backup job holds"));
    drop(lock);
    Run::new(&path, &backup(7, 9)).end().unwrap();
}

#[test]
fn links_stay_and_names_may_be_long() {
    let (directory, _) = place();
    let [link, circle, long] = ["link", "circle", &"n".repeat(255)].map(|name| directory.path().join(name));
    symlink(long.file_name().unwrap(), &link).unwrap();
    Run::new(&link, &backup(7, 9)).end().unwrap();
    assert!(link.is_symlink());
    assert_eq!(fs::read(&long).unwrap(), backup(7, 9));
    symlink("circle", &circle).unwrap();
    assert!(Target::new(&circle, Duration::ZERO).unwrap_err().to_string().contains("loop"));
}

#[test]
fn a_replaced_file_keeps_owner_group_and_mode() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
    let (_directory, path) = place();
    let identity = || path.metadata().map(|file| (file.uid(), file.gid(), file.mode() & 0o7777)).unwrap();
    assert_eq!(identity().2, 0o600);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    // Only root can do this. Other users test the mode.
    let _ = chown(&path, Some(54_321), Some(54_322));
    let before = identity();
    assert_eq!(Run::new(&path, &backup(7, 8)).end().unwrap().lost_access(), None);
    assert_eq!((identity(), fs::read(&path).unwrap()), (before, backup(7, 8)));
}

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

use super::obstacle::{Process, find};
use super::*;

/// A user that owns nothing, and has no name.
const STRANGER: u32 = 54_321;

/// Returns a directory that all users can enter, with directories and files of the given modes.
fn tree(items: &[(&str, u32)]) -> tempfile::TempDir {
    let root = tempfile::tempdir_in("/tmp").unwrap();
    for (name, mode) in [("./", 0o755)].iter().chain(items) {
        let path = root.path().join(name);
        if name.ends_with('/') { fs::create_dir_all(&path) } else { fs::write(&path, "x") }.unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(*mode)).unwrap();
    }
    root
}

fn as_stranger(root: &Path, name: &str, need: Need) -> String {
    let is_denied = |path: &Path, access: rustix::fs::Access| {
        fs::metadata(path).is_ok_and(|found| u64::from(!found.mode()) & access.bits() as u64 != 0)
    };
    let found = find(&root.join(name), need, &Process { user: STRANGER, is_denied });
    found.map(|(_, text)| text.replace(root.to_str().unwrap(), "")).unwrap_or_default()
}

#[test]
fn the_obstacle_is_named_with_a_remedy_that_fits() {
    let root = tree(&[
        ("data/", 0o777),
        ("data/lock", 0o600),
        ("data/a.seg", 0o600),
        ("empty one/", 0o755),
        ("home/", 0o700),
        ("home/key", 0o644),
        ("shared/", 0o1777),
        ("shared/backup", 0o644),
        ("key", 0o600),
    ]);
    symlink("data", root.path().join("link")).unwrap();
    symlink("home/key", root.path().join("hidden")).unwrap();
    for (name, need, cause, remedy) in [
        ("data", Need::WriteDirectory, "/data/lock belongs to user", "`chown -R 54321 /data`"),
        ("link", Need::WriteDirectory, "1 of the other files", "`chown -R 54321 /data`"),
        ("empty one", Need::WriteDirectory, "mode 0755", "`chown -R 54321 '/empty one'`"),
        ("new/1", Need::WriteDirectory, "mode 0755", "`install -d -o 54321 /new/1`"),
        ("", Need::WriteDirectory, "mode 0755", "choose a dedicated directory"),
        ("data", Need::ReadDirectory, "/data/lock belongs to user", "; run the process as"),
        ("key", Need::Read, "/key belongs to user", "`chown 54321 /key`"),
        ("shared/backup", Need::Write, "mode 0644", "`chown 54321 /shared/backup`"),
        ("hidden", Need::Read, "/home belongs to user", "`chmod a+x /home`"),
        ("key", Need::Replace, "mode 0755", "choose a directory"),
        ("shared/backup", Need::Replace, "/shared/backup belongs to user", "run the process as"),
    ] {
        let text = as_stranger(root.path(), name, need);
        assert!(text.contains(cause) && text.contains(remedy), "{name}: {text}");
        assert_eq!(text.contains("chown"), remedy.contains("chown"), "{name}: {text}");
    }
    for (name, need) in
        [("shared/backup", Need::Read), ("missing", Need::Read), ("shared/new", Need::Replace)]
    {
        assert_eq!(as_stranger(root.path(), name, need), "", "{name}");
    }
}

#[test]
fn the_owner_is_told_to_change_the_mode() {
    let root = tree(&[("key", 0o200)]);
    let key = root.path().join("key");
    let owner = Process { user: key.metadata().unwrap().uid(), is_denied: |path, _| path.ends_with("key") };
    assert!(find(&key, Need::Read, &owner).unwrap().1.contains("`chmod u+r /"));
}

fn identity(found: io::Result<fs::Metadata>) -> (u32, u32, u32) {
    found.map(|found| (found.uid(), found.gid(), found.mode() & 0o7777)).unwrap()
}

#[test]
fn a_new_file_gets_owner_group_and_mode() {
    let root = tree(&[("old", 0o640)]);
    let old = root.path().join("old");
    // Only root can do this. Other users test the mode.
    let _ = chown(&old, Some(STRANGER), Some(STRANGER + 1));
    let new = tempfile::tempfile_in(root.path()).unwrap();
    let before = identity(new.metadata());
    assert_eq!(inherit(&new, &root.path().join("missing")).unwrap(), None);
    assert_eq!(identity(new.metadata()), before);
    assert_eq!(inherit(&new, &old).unwrap(), None);
    assert_eq!(identity(new.metadata()), identity(old.metadata()));
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs ACLs"]
fn a_new_file_gets_the_access_control_list() {
    use rustix::fs::{XattrFlags, fgetxattr, setxattr};
    const NAME: &str = "system.posix_acl_access";
    let entry = |tag: u16, rights: u16, id: u32| {
        [&tag.to_le_bytes()[..], &rights.to_le_bytes(), &id.to_le_bytes()].concat()
    };
    // The version, then owner, one more user, group, mask and others.
    let entries =
        [entry(1, 6, !0), entry(2, 4, STRANGER), entry(4, 0, !0), entry(16, 4, !0), entry(32, 0, !0)];
    let list = [vec![2, 0, 0, 0], entries.concat()].concat();
    let root = tree(&[("old", 0o600)]);
    let old = root.path().join("old");
    setxattr(&old, NAME, &list, XattrFlags::empty()).unwrap();
    let new = tempfile::tempfile_in(root.path()).unwrap();
    inherit(&new, &old).unwrap();
    let mut copied = vec![0; list.len()];
    fgetxattr(&new, NAME, &mut copied[..]).unwrap();
    assert_eq!(copied, list);
}

#[test]
#[ignore = "needs root"]
fn a_stranger_s_file_in_a_public_directory_passes_nothing_on() {
    let root = tree(&[("tmp/", 0o1777), ("tmp/old", 0o666)]);
    let (old, link) = (root.path().join("tmp/old"), root.path().join("tmp/link"));
    symlink("old", &link).unwrap();
    assert_eq!(follow_links(&link).unwrap(), old);
    for path in [&old, &link] {
        std::os::unix::fs::lchown(path, Some(STRANGER), None).unwrap();
    }
    let new = tempfile::tempfile_in(root.path()).unwrap();
    let before = identity(new.metadata());
    assert!(inherit(&new, &old).unwrap().is_some_and(|loss| loss.contains("another directory")));
    assert_eq!(identity(new.metadata()), before);
    assert!(follow_links(&link).is_err());
}

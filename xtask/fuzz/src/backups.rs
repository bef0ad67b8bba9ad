//! The fuzz target for backup files, which it reads with `atomix::restore`.
//!
//! An input that starts like a backup file is used unchanged. Any other input is read as
//! `length u8 | description | state`, where the state has the input format of the `snapshots` target. It is
//! then turned into a file with correct lengths and checksums.

use std::fs;
use std::path::Path;

use atomix_protocol::codec;
use atomix_protocol::peer::SnapshotMeta;
use bytes::Bytes;

use crate::scenes::{self, SCENES};
use crate::snapshots;

const FORMAT: &[u8] = b"atomix backup 1\n";
/// A backup with all resources that outlive their sessions.
const RELEASED: &[u8] = include_bytes!("../../../tests/released/86622e7/atomix.backup");
/// A file system in memory, where Linux has one. A sync costs nothing there.
const MEMORY: &str = "/dev/shm";

pub(crate) fn run(input: &[u8]) -> bool {
    let Some(file) = file_of(input) else { return false };
    let folder = tempfile::tempdir_in(MEMORY).or_else(|_| tempfile::tempdir()).expect("a temporary folder");
    let source = folder.path().join("backup");
    let new = folder.path().join("new");
    fs::write(&source, file).expect("the file can be written");
    let is_restored = crate::brief(atomix::restore(&source, &new, scenes::register_own)).is_some();
    if is_restored {
        check_directory(&new);
    } else {
        assert!(!new.exists(), "a refused backup leaves no data directory");
    }
    is_restored
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let (description, state) = released();
    let length = [u8::try_from(description.len()).expect("a short description")];
    let states = SCENES.iter().map(|scene| scene.snapshot.clone()).chain([state]);
    let described = states.map(|state| [&length, description, &snapshots::take_apart(state)].concat());
    let smallest = described.clone().min_by_key(Vec::len).and_then(|input| file_of(&input));
    described.chain(smallest).chain([RELEASED.to_vec()]).collect()
}

/// Returns the snapshot in the backup of a release.
pub(crate) fn released_state() -> Bytes {
    released().1
}

/// Returns description and state of the backup of a release.
fn released() -> (&'static [u8], Bytes) {
    let (length, rest) = RELEASED[FORMAT.len()..].split_first_chunk().expect("a valid backup");
    let (description, rest) = rest.split_at(u32::from_le_bytes(*length) as usize);
    (description, Bytes::from_static(&rest[size_of::<u32>()..]))
}

fn file_of(input: &[u8]) -> Option<Vec<u8>> {
    if input.starts_with(&FORMAT[..6]) {
        return Some(input.to_vec());
    }
    let (length, rest) = input.split_first()?;
    let (description, state) = rest.split_at_checked(usize::from(*length))?;
    let state = snapshots::assemble(state);
    let size = state.len() as u64;
    let checksum = crc32c::crc32c(&state);
    let description = match codec::from_bytes::<SnapshotMeta>(description) {
        Ok(meta) => codec::to_bytes(&SnapshotMeta { size, checksum, ..meta }),
        Err(_) => Bytes::copy_from_slice(description),
    };
    let length = u32::try_from(description.len()).ok()?;
    let checksum = crc32c::crc32c(&description);
    Some([FORMAT, &length.to_le_bytes(), &description, &checksum.to_le_bytes(), &state].concat())
}

/// Checks that a restored directory has no corruption.
fn check_directory(directory: &Path) {
    let mut inspected = atomix::inspect::directory(directory).expect("the new directory opens");
    let findings = inspected.report().expect("the new directory can be read").findings;
    assert!(findings.is_empty(), "{findings:?}");
}

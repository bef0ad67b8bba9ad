//! Copies a data directory so that a test can corrupt the copy.

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

/// The names in a folder that begin like this, in order.
pub(crate) fn names(directory: &Path, begin: &str) -> Vec<String> {
    let all = fs::read_dir(directory).expect("a folder").map(|item| item.expect("an item").file_name());
    let mut names: Vec<String> = all.map(|name| name.into_string().expect("a name")).collect();
    names.retain(|name| name.starts_with(begin));
    names.sort();
    names
}

/// The copy. It is gone when this is dropped.
pub(crate) struct DataDirectory {
    place: TempDir,
}

impl DataDirectory {
    pub(crate) fn copy(from: &Path) -> DataDirectory {
        let place = tempfile::tempdir().expect("a directory");
        for name in names(from, "") {
            fs::copy(from.join(&name), place.path().join(&name)).expect("copied");
        }
        DataDirectory { place }
    }

    pub(crate) fn path(&self) -> &Path {
        self.place.path()
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }

    pub(crate) fn lose(&self, name: &str) {
        fs::remove_file(self.file(name)).expect("removed");
    }

    pub(crate) fn change(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = fs::read(self.file(name)).expect("a file");
        change(&mut bytes);
        fs::write(self.file(name), bytes).expect("written");
    }

    pub(crate) fn flip(&self, name: &str, at: usize) {
        self.change(name, |bytes| bytes[at] ^= 1);
    }

    /// A whole header, of a format that is not known here.
    pub(crate) fn of_another_version(&self, name: &str) {
        self.change(name, |bytes| {
            bytes[8] = 9;
            let crc = crc32c::crc32c(&bytes[..60]);
            bytes[60..64].copy_from_slice(&crc.to_le_bytes());
        });
    }
}

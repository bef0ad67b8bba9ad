//! Reads directory trees into memory and writes them back. Tasks use this for data directories, and for
//! sources that they check, patch or build.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Contents of files, by their relative paths.
pub type Files = BTreeMap<String, Vec<u8>>;

/// Reads all files below a folder.
pub fn read(folder: &Path) -> io::Result<Files> {
    read_some(folder, &[""])
}

/// Reads some files and folders below `root`.
pub fn read_some(root: &Path, paths: &[&str]) -> io::Result<Files> {
    let mut files = Files::new();
    let mut unread = Vec::from_iter(paths.iter().map(PathBuf::from));
    while let Some(path) = unread.pop() {
        let place = root.join(&path);
        if place.is_dir() {
            for entry in fs::read_dir(place)? {
                unread.push(path.join(entry?.file_name()));
            }
        } else {
            let named = |error| io::Error::other(format!("{}: {error}", place.display()));
            files.insert(path.display().to_string(), fs::read(&place).map_err(named)?);
        }
    }
    Ok(files)
}

/// Makes these files the only ones in a folder. Writes only files that differ, so that cargo compiles only
/// what has changed.
pub fn write(folder: &Path, files: &Files) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let there = read(folder)?;
    for path in there.keys().filter(|path| !files.contains_key(*path)) {
        fs::remove_file(folder.join(path))?;
    }
    for (path, bytes) in files.iter().filter(|(path, bytes)| there.get(*path) != Some(bytes)) {
        let place = folder.join(path);
        fs::create_dir_all(place.parent().unwrap_or(folder))?;
        fs::write(place, bytes)?;
    }
    Ok(())
}

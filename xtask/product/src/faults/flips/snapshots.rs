//! An independent parser for snapshot files.

use atomix_protocol::codec;
use atomix_protocol::peer::SnapshotMeta;

use super::layout::{HEADER, header, u32_at, u64_at};
use crate::copy::Files;

/// A published snapshot.
#[derive(Clone, Debug)]
pub(super) struct SnapshotFile {
    pub(super) name: String,
    /// Index and term of its last entry.
    pub(super) id: (u64, u64),
    pub(super) length: usize,
    /// Length of its data.
    pub(super) size: usize,
    pub(super) whole: bool,
}

/// Returns all snapshots in ascending order.
///
/// # Errors
/// If a file has another name than a snapshot.
pub(super) fn read(image: &Files) -> Result<Vec<SnapshotFile>, String> {
    let mut snapshots = Vec::new();
    for (name, bytes) in image.iter().filter(|(name, _)| name.starts_with("snapshot-")) {
        let numbers = name.strip_prefix("snapshot-").and_then(|rest| rest.strip_suffix(".snap"));
        let numbers = numbers.and_then(|rest| rest.split_once('-'));
        let hex = |text| u64::from_str_radix(text, 16).ok();
        let id = numbers.and_then(|(index, term)| Some((hex(index)?, hex(term)?)));
        let id = id.ok_or(format!("{name} is no name of a snapshot"))?;
        let (size, whole) = whole(bytes, id).map_or((0, false), |size| (size, true));
        snapshots.push(SnapshotFile { name: name.clone(), id, length: bytes.len(), size, whole });
    }
    snapshots.sort_by_key(|snapshot| snapshot.id);
    Ok(snapshots)
}

/// Returns the length of the data, if header, data and description are intact.
fn whole(bytes: &[u8], id: (u64, u64)) -> Option<usize> {
    let head = header(bytes, 0, *b"ATOMIXSN")?;
    let size = usize::try_from(u64_at(head, 16)).ok()?;
    let description = bytes.get(HEADER.checked_add(size)?..)?;
    if description.len() != u32_at(head, 24) as usize || crc32c::crc32c(description) != u32_at(head, 28) {
        return None;
    }
    let meta: SnapshotMeta = codec::from_bytes(description).ok()?;
    let fits = (meta.last.index.0, meta.last.term.0) == id && meta.size == size as u64;
    (fits && crc32c::crc32c(&bytes[HEADER..HEADER + size]) == meta.checksum).then_some(size)
}

//! Verifies a snapshot's data while streaming it to the server, so that the file is read only once.

use std::io::{self, BufRead as _, BufReader, Read};

use atomix_protocol::EntryId;
use atomix_protocol::peer::SnapshotMeta;
use atomix_storage::StorageError;

use crate::disk::failed;
use crate::format::Decoded;
use crate::snapshot::{BlockChecksums, data_at, describe};
use crate::window::ReadFile;
use crate::{Disk, names};

/// The size of the read buffer.
const READ_BYTES: usize = 256 << 10;

/// See [`Storage::recover_streaming`](atomix_storage::Storage::recover_streaming).
pub(crate) type Consumer<'a> = dyn FnMut(&SnapshotMeta, &mut dyn Read) + 'a;

/// Verifies a published snapshot while `consume` reads it, and returns its metadata and checksums. Any data
/// that `consume` leaves unread is verified too.
pub(crate) fn verify(
    disk: &mut dyn Disk,
    last: EntryId,
    length: u64,
    consume: &mut Consumer<'_>,
) -> Result<Decoded<(SnapshotMeta, BlockChecksums)>, StorageError> {
    let name = names::snapshot(last);
    let mut read =
        |offset, buffer: &mut [u8]| disk.read_at(&name, offset, buffer).map_err(failed("read", &name));
    let meta = match describe(&mut read, last, Some(length))? {
        Decoded::Valid(meta) => meta,
        Decoded::Foreign => return Ok(Decoded::Foreign),
        Decoded::Invalid => return Ok(Decoded::Invalid),
    };
    let data =
        Data { read: &mut read, meta: &meta, checksums: BlockChecksums::default(), is_valid: Ok(true) };
    let mut data = BufReader::with_capacity(READ_BYTES, data);
    consume(&meta, &mut data);
    while let Ok(unread @ 1..) = data.fill_buf().map(<[u8]>::len) {
        data.consume(unread);
    }
    let Data { checksums, is_valid, .. } = data.into_inner();
    Ok(if is_valid? { Decoded::Valid((meta, checksums)) } else { Decoded::Invalid })
}

struct Data<'a, 'r> {
    read: &'a mut ReadFile<'r>,
    meta: &'a SnapshotMeta,
    /// The checksums of the bytes read so far.
    checksums: BlockChecksums,
    /// `Ok(true)` until corruption is found (`Ok(false)`) or a read fails (`Err`).
    is_valid: Result<bool, StorageError>,
}

impl Read for Data<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.meta.size - self.checksums.size).unwrap_or(usize::MAX);
        let wanted = left.min(buffer.len());
        if wanted > 0 && self.is_valid == Ok(true) {
            let data = &mut buffer[..wanted];
            self.is_valid = (self.read)(data_at(self.checksums.size), data).map(|read| read == wanted);
            self.checksums.take(data);
        }
        if wanted == left && self.is_valid == Ok(true) {
            self.is_valid = Ok(self.checksums.crc() == self.meta.checksum);
        }
        if self.is_valid == Ok(true) { Ok(wanted) } else { Err(io::Error::other("the snapshot is corrupt")) }
    }
}

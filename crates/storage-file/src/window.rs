//! Buffered reading of the records in a segment. The bytes come from a callback that the caller provides.

use std::mem;
use std::ops::ControlFlow;

use atomix_storage::StorageError;
use bytes::{Bytes, BytesMut};

use crate::format::{ALIGNMENT, HEADER, RecordHeader, SEGMENT_AT, record_bytes};

/// The maximum size of one read.
const WINDOW: usize = 256 << 10;
static ZEROS: [u8; WINDOW] = [0; WINDOW];

/// A callback that takes a segment number and an offset, and reads into a buffer. It returns the number of
/// bytes read, and must fill the buffer unless it reaches the end of the file.
pub(crate) type Read<'a> = dyn FnMut(u64, u64, &mut [u8]) -> Result<usize, StorageError> + 'a;

/// Like `Read`, but for a single file, so it takes only an offset and a buffer.
pub(crate) type ReadFile<'a> = dyn FnMut(u64, &mut [u8]) -> Result<usize, StorageError> + 'a;

/// Buffers part of one segment in memory, so that reading records doesn't take a system call for each one.
pub(crate) struct Window<'a, 'b> {
    read: &'a mut Read<'b>,
    pub(crate) segment: u64,
    /// The number of bytes to request in each read.
    ahead: usize,
    start: u64,
    /// The buffered bytes, which begin at file offset `start`. Payloads are slices of this buffer, not
    /// copies.
    held: Bytes,
    /// The previous buffer, which is reused if no payload refers to it anymore.
    previous_buffer: Bytes,
}

/// A record whose checksums match.
pub(crate) struct Record {
    pub(crate) header: RecordHeader,
    /// The CRC of this record's header, which the next record must have in its `chain` field.
    pub(crate) chain: u32,
    /// Offset of the next record.
    pub(crate) end: u64,
}

impl<'a, 'b> Window<'a, 'b> {
    /// Creates a window. `expected` is the approximate number of bytes that will be read in total.
    pub(crate) fn new(read: &'a mut Read<'b>, segment: u64, expected: u64) -> Self {
        let ahead = usize::try_from(expected).unwrap_or(WINDOW).clamp(HEADER, WINDOW);
        Window { read, segment, ahead, start: 0, held: Bytes::new(), previous_buffer: Bytes::new() }
    }

    /// Returns the `length` bytes at `offset`, or `None` if the file is too short.
    ///
    /// The buffer grows only as data is read, so a corrupt `length` can't allocate much more than the file's
    /// size.
    pub(crate) fn bytes(&mut self, offset: u64, length: usize) -> Result<Option<&[u8]>, StorageError> {
        match self.position(offset, length) {
            Some(at) => Ok(Some(&self.held[at..at + length])),
            None => {
                self.load(offset, length)?;
                Ok(self.held.get(..length))
            }
        }
    }

    /// Returns the position in the buffer of the `length` bytes at file offset `offset`, if they are all
    /// buffered.
    fn position(&self, offset: u64, length: usize) -> Option<usize> {
        let at = usize::try_from(offset.checked_sub(self.start)?).ok()?;
        (at.checked_add(length)? <= self.held.len()).then_some(at)
    }

    /// Refills the buffer, starting at `offset`, until it holds at least `length` bytes or the file ends.
    fn load(&mut self, offset: u64, length: usize) -> Result<(), StorageError> {
        // Reuse an old buffer if no payload refers to it, because it doesn't need zeroing and may still be in
        // the CPU cache. Use the previous buffer for this, because the batch that is being read may still
        // have payloads in the current one.
        let free = mem::replace(&mut self.previous_buffer, mem::take(&mut self.held));
        let mut data = free.try_into_mut().unwrap_or_else(|_| BytesMut::zeroed(self.ahead));
        let mut filled = 0;
        loop {
            data.resize(filled + self.ahead, 0);
            let got = (self.read)(self.segment, offset + filled as u64, &mut data[filled..])?;
            filled += got;
            if got < self.ahead || filled >= length {
                break;
            }
        }
        data.truncate(filled);
        self.start = offset;
        self.held = data.freeze();
        Ok(())
    }

    /// Refills the buffer with a single read at `offset`, and returns it. The result is empty at the end of
    /// the file.
    fn chunk(&mut self, offset: u64) -> Result<&[u8], StorageError> {
        self.load(offset, 0)?;
        Ok(&self.held)
    }

    /// Returns whether the buffer contains only zeros. A segment's unused space is usually zeros, and this
    /// comparison is faster than searching it for records.
    fn is_zero(&self) -> bool {
        self.held.chunks(WINDOW).all(|piece| piece == &ZEROS[..piece.len()])
    }

    /// Returns the buffer positions where a record of this segment could start, judging by the segment number
    /// in its header. Positions that are too close to the end of the buffer to check are included too.
    fn resembling(&self) -> impl Iterator<Item = u64> + '_ {
        let wanted = self.segment.to_le_bytes();
        let here = &self.held;
        (0..here.len()).step_by(ALIGNMENT as usize).filter_map(move |at| {
            let named = here.get(at + SEGMENT_AT..at + SEGMENT_AT + 8).is_none_or(|named| named == wanted);
            named.then_some(at as u64)
        })
    }

    /// Searches for valid record headers, starting at `from`, and calls `found` for each one until it returns
    /// [`ControlFlow::Break`]. Payloads aren't verified.
    pub(crate) fn search(
        &mut self,
        from: u64,
        seed: u32,
        found: &mut dyn FnMut(u64, &RecordHeader) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        let segment = self.segment;
        let mut at = from;
        let mut places = Vec::new();
        loop {
            let length = self.chunk(at)?.len() as u64;
            if length == 0 {
                return Ok(());
            }
            if !self.is_zero() {
                places.clear();
                places.extend(self.resembling().map(|offset| at + offset));
                for place in &places {
                    let header =
                        self.header(*place)?.and_then(|bytes| RecordHeader::decode(bytes, segment, seed));
                    if let Some((header, _)) = header
                        && found(*place, &header).is_break()
                    {
                        return Ok(());
                    }
                }
            }
            at = (at + length).next_multiple_of(ALIGNMENT);
        }
    }

    /// Returns the 64 bytes at `offset`.
    pub(crate) fn header(&mut self, offset: u64) -> Result<Option<&[u8; HEADER]>, StorageError> {
        Ok(self.bytes(offset, HEADER)?.and_then(|bytes| bytes.first_chunk()))
    }

    /// Returns the record at `offset`, if the checksums of its header and its payload match.
    #[inline(always)]
    pub(crate) fn record(&mut self, offset: u64, seed: u32) -> Result<Option<Record>, StorageError> {
        let segment = self.segment;
        let Some(bytes) = self.header(offset)? else { return Ok(None) };
        let Some((header, chain)) = RecordHeader::decode(bytes, segment, seed) else { return Ok(None) };
        let payload = self.bytes(offset + HEADER as u64, header.length as usize)?;
        let whole = payload.is_some_and(|payload| crc32c::crc32c(payload) == header.payload_crc);
        Ok(whole.then(|| Record { header, chain, end: offset + record_bytes(header.length.into()) }))
    }

    /// Returns the payload of the record at `offset`. `length` is the length from its header.
    pub(crate) fn payload(&mut self, offset: u64, length: u32) -> Result<Bytes, StorageError> {
        let offset = offset + HEADER as u64;
        let length = length as usize;
        if self.position(offset, length).is_none() {
            self.load(offset, length)?;
        }
        let piece = self.position(offset, length).map(|at| self.held.slice(at..at + length));
        piece.ok_or_else(|| {
            StorageError::Corrupt(format!(
                "log segment {} was truncated while it was being read",
                self.segment
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_is_there_and_no_more() {
        let file: Vec<u8> = (0..1_000_000u32).map(|at| at as u8).collect();
        let mut reads = 0;
        let mut read = |_, offset: u64, buffer: &mut [u8]| {
            reads += 1;
            let from = file.len().min(offset as usize);
            let length = buffer.len().min(file.len() - from);
            buffer[..length].copy_from_slice(&file[from..from + length]);
            Ok(length)
        };
        let mut window = Window::new(&mut read, 1, u64::MAX);
        for at in (0..300_000).step_by(100) {
            assert_eq!(window.bytes(at as u64, 100).unwrap(), Some(&file[at..at + 100]));
        }
        assert_eq!(window.bytes(999_990, 10).unwrap(), Some(&file[999_990..]));
        assert_eq!(window.bytes(999_991, 10).unwrap(), None);
        assert_eq!(window.bytes(2_000_000, 1).unwrap(), None);
        assert_eq!(window.bytes(0, 700_000).unwrap(), Some(&file[..700_000]), "longer than a window");
        assert_eq!(window.bytes(5, usize::MAX).unwrap(), None);
        assert_eq!(window.chunk(999_000).unwrap(), &file[999_000..]);
        assert_eq!(window.chunk(1_000_000).unwrap(), &[] as &[u8]);
        let kept: Vec<Bytes> =
            (0..900_000).step_by(1_000).map(|at| window.payload(at, 500).unwrap()).collect();
        for (piece, at) in kept.iter().zip((HEADER..).step_by(1_000)) {
            assert_eq!(piece, &file[at..at + 500], "payloads stay valid while buffers are reused");
        }
        assert!(reads < 25, "{reads} reads");
    }
}

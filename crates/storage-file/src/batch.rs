//! Encodes a batch for the log as a sequence of records followed by a trailer. Large payloads aren't copied.

use atomix_protocol::{ClusterTime, Entry, EntryId, WriteBatch};

use crate::format::{ALIGNMENT, HEADER, Kind, RecordHeader, record_bytes};

/// Payloads up to this size are copied next to their headers. A batch of small entries can then be written
/// from one buffer, instead of two buffers per entry.
const MAX_COPIED_PAYLOAD: usize = 1_024;

/// The segment number, checksum seed and batch number that all records of a batch share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchPosition {
    pub(crate) segment: u64,
    pub(crate) seed: u32,
    pub(crate) batch: u64,
}

/// Returns the number of bytes that a batch occupies in the log.
pub(crate) fn batch_bytes(batch: &WriteBatch) -> u64 {
    let truncation = if batch.truncate_after.is_some() { record_bytes(0) } else { 0 };
    truncation + batch.entries.iter().map(entry_bytes).sum::<u64>() + record_bytes(8)
}

/// Returns the number of bytes that an entry's record occupies in the log.
pub(crate) fn entry_bytes(entry: &Entry) -> u64 {
    record_bytes(entry.payload.len() as u64)
}

/// An encoded batch (D2). Headers and small payloads are stored in `own`, while large payloads are borrowed
/// from the entries.
#[derive(Debug)]
pub(crate) struct EncodedBatch<'a> {
    own: Vec<u8>,
    /// The large payloads. Each is stored with the offset in `own` where it must be inserted when the batch
    /// is written.
    payloads: Vec<(usize, &'a [u8])>,
    place: BatchPosition,
    chain: u32,
    count: u64,
    /// The total length of the records encoded so far.
    length: u64,
    /// The offset of the first entry's record, relative to the batch's first record.
    pub(crate) entries_at: u64,
}

impl<'a> EncodedBatch<'a> {
    /// Encodes a batch, reusing `scratch` as the buffer.
    ///
    /// `front` is placed before the batch, and is either empty or a new segment's header. `last` is the log's
    /// last entry once the batch is applied.
    pub(crate) fn new(
        place: BatchPosition,
        chain: u32,
        front: &[u8],
        batch: &'a WriteBatch,
        last: EntryId,
        mut scratch: Vec<u8>,
    ) -> EncodedBatch<'a> {
        scratch.clear();
        scratch.extend_from_slice(front);
        let mut encoded = EncodedBatch {
            own: scratch,
            payloads: Vec::new(),
            place,
            chain,
            count: 0,
            length: 0,
            entries_at: 0,
        };
        if let Some(id) = batch.truncate_after {
            encoded.record(Kind::TruncateAfter, 0, id, ClusterTime::ZERO, &[]);
        }
        encoded.entries_at = encoded.length;
        for entry in &batch.entries {
            encoded.record(Kind::Entry, entry.kind as u8, entry.id, entry.time, &entry.payload);
            if entry.payload.len() <= MAX_COPIED_PAYLOAD {
                encoded.own.extend_from_slice(&entry.payload);
            } else {
                encoded.payloads.push((encoded.own.len(), &entry.payload));
            }
            encoded.align(entry.payload.len());
        }
        let count = encoded.count.to_le_bytes();
        encoded.record(Kind::Trailer, 0, last, ClusterTime::ZERO, &count);
        encoded.own.extend_from_slice(&count);
        encoded
    }

    fn record(&mut self, kind: Kind, entry_kind: u8, id: EntryId, time: ClusterTime, payload: &[u8]) {
        let header = RecordHeader {
            length: u32::try_from(payload.len()).expect("payloads are bounded far below 4 GiB"),
            kind,
            entry_kind,
            payload_crc: crc32c::crc32c(payload),
            segment: self.place.segment,
            batch: self.place.batch,
            id,
            time,
            chain: self.chain,
        };
        let bytes: [u8; HEADER];
        (bytes, self.chain) = header.encode(self.place.seed);
        self.own.extend_from_slice(&bytes);
        self.length += record_bytes(payload.len() as u64);
        self.count += 1;
    }

    fn align(&mut self, payload: usize) {
        let filled = payload.next_multiple_of(ALIGNMENT as usize);
        self.own.resize(self.own.len() + filled - payload, 0);
    }

    /// Returns the buffers to write, in order.
    pub(crate) fn parts(&self) -> Vec<&[u8]> {
        let mut parts = Vec::with_capacity(self.payloads.len() * 2 + 1);
        let mut from = 0;
        for (until, payload) in &self.payloads {
            parts.push(&self.own[from..*until]);
            parts.push(*payload);
            from = *until;
        }
        parts.push(&self.own[from..]);
        parts
    }

    /// Returns the CRC of the last record's header. The first record of the next batch stores this CRC in its
    /// `chain` field, which links the two batches.
    pub(crate) fn chain(&self) -> u32 {
        self.chain
    }

    /// Returns the length of the batch in bytes, excluding any segment header that precedes it.
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Returns the buffer for reuse.
    pub(crate) fn into_scratch(self) -> Vec<u8> {
        self.own
    }
}

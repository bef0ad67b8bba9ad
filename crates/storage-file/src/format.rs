//! The binary format of manifest, segment and record headers, and of the sync mark. All numbers are
//! little-endian.
//!
//! In every version of the format, a file's first 64 bytes start with the magic number and the version, and
//! end with a CRC. This lets an older server distinguish a newer format from corruption.

use atomix_protocol::{ClusterTime, EntryId, GroupId, Identity, Index, Term};

/// The format version that we write, which is also the only one that we can read.
pub(crate) const VERSION: u16 = 2;
/// The ID of CRC-32C, which is the only supported checksum algorithm.
pub(crate) const CRC_32C: u8 = 1;
/// The length of a sync mark, and of the header of a manifest copy, segment, record or snapshot.
pub(crate) const HEADER: usize = 64;
/// Records start at multiples of this number.
pub(crate) const ALIGNMENT: u64 = 8;
/// The length of the sync mark's file. The file has two slots in separate disk sectors. They are written
/// alternately, so a torn write leaves the previous mark intact.
pub(crate) const MARK_BYTES: u64 = 1024;

const MANIFEST_MAGIC: [u8; 8] = *b"ATOMIXMF";
const LOG_MAGIC: [u8; 8] = *b"ATOMIXLG";
const MARK_MAGIC: [u8; 8] = *b"ATOMIXMK";
/// Offset of the segment number in a record's header.
pub(crate) const SEGMENT_AT: usize = 16;
/// Offset of the CRC in a header.
const CRC_AT: usize = HEADER - 4;

/// Builds a header by appending one field at a time.
pub(crate) struct Fields {
    bytes: [u8; HEADER],
    at: usize,
}

impl Fields {
    pub(crate) fn new() -> Self {
        Fields { bytes: [0; HEADER], at: 0 }
    }

    pub(crate) fn put<const N: usize>(mut self, field: [u8; N]) -> Self {
        self.bytes[self.at..self.at + N].copy_from_slice(&field);
        self.at += N;
        self
    }

    /// Completes the header by adding its CRC, which uses `key` as its initial value.
    pub(crate) fn seal(mut self, key: u32) -> [u8; HEADER] {
        let crc = crc32c::crc32c_append(key, &self.bytes[..CRC_AT]);
        self.bytes[CRC_AT..].copy_from_slice(&crc.to_le_bytes());
        self.bytes
    }
}

/// Returns the `N` bytes at offset `at` in a header.
pub(crate) fn field<const N: usize>(header: &[u8; HEADER], at: usize) -> [u8; N] {
    let mut bytes = [0; N];
    bytes.copy_from_slice(&header[at..at + N]);
    bytes
}

fn u32_at(header: &[u8; HEADER], at: usize) -> u32 {
    u32::from_le_bytes(field(header, at))
}

fn u64_at(header: &[u8; HEADER], at: usize) -> u64 {
    u64::from_le_bytes(field(header, at))
}

/// Returns whether a header's CRC is correct, given the initial value `key`.
pub(crate) fn is_sealed(header: &[u8; HEADER], key: u32) -> bool {
    u32_at(header, CRC_AT) == crc32c::crc32c_append(key, &header[..CRC_AT])
}

/// Result of decoding the first 64 bytes of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decoded<T> {
    /// The header is valid, and belongs to this version.
    Valid(T),
    /// The header is valid, but specifies a different format version, checksum algorithm or Raft group.
    Foreign,
    /// The header is corrupt, or not a header.
    Invalid,
}

impl<T> Decoded<T> {
    pub(crate) fn map<U>(self, change: impl FnOnce(T) -> U) -> Decoded<U> {
        match self {
            Decoded::Valid(value) => Decoded::Valid(change(value)),
            Decoded::Foreign => Decoded::Foreign,
            Decoded::Invalid => Decoded::Invalid,
        }
    }
}

/// Starts a file header with the fields that all files share: the magic number, format version, checksum
/// algorithm and Raft group.
pub(crate) fn preamble(magic: [u8; 8]) -> Fields {
    Fields::new()
        .put(magic)
        .put(VERSION.to_le_bytes())
        .put([CRC_32C, 0])
        .put(GroupId::DEFAULT.0.to_le_bytes())
}

/// Checks the fields that [`preamble`] and [`Fields::seal`] wrote.
pub(crate) fn check_preamble(header: &[u8; HEADER], magic: [u8; 8]) -> Decoded<()> {
    if header[..8] != magic || !is_sealed(header, 0) {
        return Decoded::Invalid;
    }
    let version = u16::from_le_bytes(field(header, 8));
    let known = version == VERSION && header[10] == CRC_32C && u32_at(header, 12) == GroupId::DEFAULT.0;
    if known { Decoded::Valid(()) } else { Decoded::Foreign }
}

/// The first 64 bytes of a manifest copy. The payload follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ManifestHeader {
    /// Increases with each change. If both copies are valid, recovery uses the one with the higher
    /// generation.
    pub(crate) generation: u64,
    pub(crate) length: u32,
    pub(crate) payload_crc: u32,
}

impl ManifestHeader {
    pub(crate) fn encode(&self) -> [u8; HEADER] {
        preamble(MANIFEST_MAGIC)
            .put(self.generation.to_le_bytes())
            .put(self.length.to_le_bytes())
            .put(self.payload_crc.to_le_bytes())
            .seal(0)
    }

    pub(crate) fn decode(header: &[u8; HEADER]) -> Decoded<ManifestHeader> {
        check_preamble(header, MANIFEST_MAGIC).map(|()| ManifestHeader {
            generation: u64_at(header, 16),
            length: u32_at(header, 24),
            payload_crc: u32_at(header, 28),
        })
    }
}

/// The first 64 bytes of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    /// The segment's number, which is also in its file name. It is higher than the previous segment's number.
    pub(crate) segment: u64,
    /// The previous segment's number, or zero if the log starts here. Any segments numbered between `follows`
    /// and `segment` were abandoned because of corruption, and are no longer part of the log.
    pub(crate) follows: u64,
    /// The offset at which the previous segment's last batch ends. Any bytes after it aren't part of the log.
    pub(crate) at: u64,
    /// The number of the segment's first batch. Invariant: it is higher than every earlier batch number.
    pub(crate) first_batch: u64,
    /// The log's last entry at the time this segment was started.
    pub(crate) base: EntryId,
    /// The initial value for the CRCs in this segment's record headers. The first record also stores this
    /// value in its `chain` field.
    ///
    /// The seed is the CRC of the last record header in the previous segment. If the log starts in this
    /// segment, the seed comes from `first_seed` instead.
    pub(crate) seed: u32,
}

impl SegmentHeader {
    pub(crate) fn encode(&self) -> [u8; HEADER] {
        let skipped = if self.follows == 0 { u32::MAX } else { narrow(self.segment - 1 - self.follows) };
        preamble(LOG_MAGIC)
            .put(self.segment.to_le_bytes())
            .put(self.first_batch.to_le_bytes())
            .put(self.base.index.0.to_le_bytes())
            .put(self.base.term.0.to_le_bytes())
            .put(self.seed.to_le_bytes())
            .put(skipped.to_le_bytes())
            .put(narrow(self.at / ALIGNMENT).to_le_bytes())
            .seal(0)
    }

    pub(crate) fn decode(header: &[u8; HEADER]) -> Decoded<SegmentHeader> {
        check_preamble(header, LOG_MAGIC).map(|()| {
            let segment = u64_at(header, 16);
            let skipped = u32_at(header, 52);
            let follows = segment.saturating_sub(1).saturating_sub(skipped.into());
            SegmentHeader {
                segment,
                follows: if skipped == u32::MAX { 0 } else { follows },
                at: u64::from(u32_at(header, 56)) * ALIGNMENT,
                first_batch: u64_at(header, 24),
                base: EntryId::new(Term(u64_at(header, 40)), Index(u64_at(header, 32))),
                seed: u32_at(header, 48),
            }
        })
    }
}

fn narrow(number: u64) -> u32 {
    u32::try_from(number).expect(
        "a segment should be smaller than 32 GiB, and fewer than 4 billion segments should be skipped",
    )
}

/// The type of a record. Zero isn't a valid type, so zero-filled space is never mistaken for a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// Truncates the log so that it ends at the entry with this record's index and term.
    TruncateAfter = 1,
    /// A log entry. The record's payload is the entry's payload.
    Entry = 2,
    /// The end of a batch. The payload is the number of other records in the batch, and the index and term
    /// are those of the log's last entry.
    Trailer = 3,
}

impl Kind {
    fn from_number(number: u8) -> Option<Kind> {
        [Kind::TruncateAfter, Kind::Entry, Kind::Trailer].into_iter().find(|kind| *kind as u8 == number)
    }
}

/// The first 64 bytes of a record (D2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    /// The length of the payload, excluding the padding that aligns the next record.
    pub(crate) length: u32,
    pub(crate) kind: Kind,
    /// The entry's `EntryKind` as a number, or zero if the record isn't an entry.
    pub(crate) entry_kind: u8,
    pub(crate) payload_crc: u32,
    pub(crate) segment: u64,
    pub(crate) batch: u64,
    pub(crate) id: EntryId,
    pub(crate) time: ClusterTime,
    /// The CRC of the previous record's header, which links the two records. That header includes the CRC of
    /// its payload, so the link covers the payload too. A segment's first record stores the segment's seed
    /// instead.
    pub(crate) chain: u32,
}

impl RecordHeader {
    /// Returns the encoded header and its CRC, which the next record must store in its `chain` field.
    ///
    /// The CRC is initialized with the segment's seed, so that client data or a reused file's old contents
    /// aren't mistaken for a record of this segment.
    pub(crate) fn encode(&self, seed: u32) -> ([u8; HEADER], u32) {
        let bytes = Fields::new()
            .put(self.length.to_le_bytes())
            .put([self.kind as u8, self.entry_kind, 0, 0])
            .put(GroupId::DEFAULT.0.to_le_bytes())
            .put(self.payload_crc.to_le_bytes())
            .put(self.segment.to_le_bytes())
            .put(self.batch.to_le_bytes())
            .put(self.id.index.0.to_le_bytes())
            .put(self.id.term.0.to_le_bytes())
            .put(self.time.0.to_le_bytes())
            .put(self.chain.to_le_bytes())
            .seal(seed);
        (bytes, u32_at(&bytes, CRC_AT))
    }

    /// Decodes a record header, and returns it with its CRC, which the next record must have in its `chain`
    /// field. Returns `None` if the bytes aren't a valid record header for this segment.
    #[inline(always)]
    pub(crate) fn decode(bytes: &[u8; HEADER], segment: u64, seed: u32) -> Option<(RecordHeader, u32)> {
        // The cheapest checks come first, because a search for records tries many positions.
        if u64_at(bytes, SEGMENT_AT) != segment
            || u32_at(bytes, 8) != GroupId::DEFAULT.0
            || bytes[6..8] != [0, 0]
        {
            return None;
        }
        let kind = Kind::from_number(bytes[4]).filter(|_| is_sealed(bytes, seed))?;
        let header = RecordHeader {
            length: u32_at(bytes, 0),
            kind,
            entry_kind: bytes[5],
            payload_crc: u32_at(bytes, 12),
            segment,
            batch: u64_at(bytes, 24),
            id: EntryId::new(Term(u64_at(bytes, 40)), Index(u64_at(bytes, 32))),
            time: ClusterTime(u64_at(bytes, 48)),
            chain: u32_at(bytes, 56),
        };
        Some((header, u32_at(bytes, CRC_AT)))
    }
}

/// Returns the total length of a record that has `payload` bytes of payload, including its header and
/// padding.
pub(crate) const fn record_bytes(payload: u64) -> u64 {
    HEADER as u64 + payload.next_multiple_of(ALIGNMENT)
}

/// The position up to which the log is known to have been synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
// Implements D3 of protocol/disks.md.
pub struct Mark {
    /// The number of the segment that contains the position.
    pub segment: u64,
    /// The offset of the position in that segment.
    pub offset: u64,
    /// The number of the batch that ends at the position.
    pub batch: u64,
    /// The log's last entry at the time of the sync.
    pub last: EntryId,
}

impl Mark {
    /// Returns the offset of this mark's slot in the mark file.
    pub(crate) const fn slot(&self) -> u64 {
        (self.batch % 2) * (MARK_BYTES / 2)
    }

    pub(crate) fn encode(&self) -> [u8; HEADER] {
        preamble(MARK_MAGIC)
            .put(self.segment.to_le_bytes())
            .put(self.offset.to_le_bytes())
            .put(self.batch.to_le_bytes())
            .put(self.last.index.0.to_le_bytes())
            .put(self.last.term.0.to_le_bytes())
            .seal(0)
    }

    fn decode(header: &[u8; HEADER]) -> Option<Mark> {
        let Decoded::Valid(()) = check_preamble(header, MARK_MAGIC) else { return None };
        Some(Mark {
            segment: u64_at(header, 16),
            offset: u64_at(header, 24),
            batch: u64_at(header, 32),
            last: EntryId::new(Term(u64_at(header, 48)), Index(u64_at(header, 40))),
        })
    }

    /// Returns the newest valid mark in the contents of a mark file. An invalid slot is ignored, because
    /// marks are normally written without a sync and a crash may have torn it.
    pub(crate) fn newest(file: &[u8]) -> Option<Mark> {
        let slots = file.chunks((MARK_BYTES / 2) as usize).filter_map(|slot| slot.first_chunk());
        slots.filter_map(Mark::decode).max_by_key(|mark| mark.batch)
    }
}

/// Returns the initial CRC value (the *seed*) for the first segment of a log. The seed is derived from the
/// server's random incarnation ID, so it differs between data directories.
pub(crate) fn first_seed(identity: Option<Identity>, segment: u64) -> u32 {
    let identity = identity.map_or([0; 16], |identity| identity.incarnation.0.to_le_bytes());
    crc32c::crc32c_append(crc32c::crc32c(&identity), &segment.to_le_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment_header() -> SegmentHeader {
        SegmentHeader {
            segment: 7,
            follows: 4,
            at: 4_096,
            first_batch: 9,
            base: EntryId::new(Term(3), Index(11)),
            seed: 0x0102_0304,
        }
    }

    fn record(kind: Kind) -> RecordHeader {
        RecordHeader {
            length: 5,
            kind,
            entry_kind: 3,
            payload_crc: 0xA1B2_C3D4,
            segment: 7,
            batch: 9,
            id: EntryId::new(Term(4), Index(12)),
            time: ClusterTime(1_000),
            chain: 0x0102_0304,
        }
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn golden_bytes() {
        let manifest = ManifestHeader { generation: 3, length: 70, payload_crc: 0xA1B2_C3D4 };
        assert_eq!(hex(&manifest.encode()), GOLDEN_MANIFEST);
        assert_eq!(hex(&segment_header().encode()), GOLDEN_SEGMENT);
        assert_eq!(hex(&record(Kind::Entry).encode(0x0102_0304).0), GOLDEN_RECORD);
        let mark = Mark { segment: 7, offset: 4_096, batch: 9, last: EntryId::new(Term(4), Index(12)) };
        assert_eq!(hex(&mark.encode()), GOLDEN_MARK);
    }

    const GOLDEN_MANIFEST: &str = "41544f4d49584d460200010000000000030000000000000046000000d4c3b2a10000000000000000000000000000000000000000000000000000000014f2c0e2";
    const GOLDEN_SEGMENT: &str = "41544f4d49584c470200010000000000070000000000000009000000000000000b000000000000000300000000000000040302010200000000020000cf82af93";
    const GOLDEN_RECORD: &str = "050000000203000000000000d4c3b2a1070000000000000009000000000000000c000000000000000400000000000000e80300000000000004030201a14a78d2";
    const GOLDEN_MARK: &str = "41544f4d49584d4b02000100000000000700000000000000001000000000000009000000000000000c0000000000000004000000000000000000000065ac5b24";

    #[test]
    fn headers_come_back() {
        let header = segment_header();
        for follows in [0, 1, 4, 6] {
            let header = SegmentHeader { follows, ..header };
            assert_eq!(SegmentHeader::decode(&header.encode()), Decoded::Valid(header));
        }
        let header = ManifestHeader { generation: 3, length: 70, payload_crc: 9 };
        assert_eq!(ManifestHeader::decode(&header.encode()), Decoded::Valid(header));
        for number in 1..=3 {
            let header = record(Kind::from_number(number).unwrap());
            let (bytes, chain) = header.encode(5);
            assert_eq!(RecordHeader::decode(&bytes, 7, 5), Some((header, chain)));
        }
    }

    // Rule: D2
    #[test]
    fn any_flipped_bit_of_a_header_is_noticed() {
        let (segment, (record, _)) = (segment_header().encode(), record(Kind::Entry).encode(5));
        for bit in 0..HEADER * 8 {
            let flip = |mut bytes: [u8; HEADER]| {
                bytes[bit / 8] ^= 1 << (bit % 8);
                bytes
            };
            assert_eq!(SegmentHeader::decode(&flip(segment)), Decoded::Invalid, "bit {bit}");
            assert_eq!(RecordHeader::decode(&flip(record), 7, 5), None, "bit {bit}");
        }
    }

    #[test]
    fn a_record_belongs_to_its_segment_only() {
        let (bytes, _) = record(Kind::Entry).encode(5);
        assert_eq!(RecordHeader::decode(&bytes, 8, 5), None, "another segment");
        assert_eq!(RecordHeader::decode(&bytes, 7, 6), None, "another seed");
        assert_eq!(RecordHeader::decode(&[0; HEADER], 0, 0), None, "zeros");
        assert_eq!(Kind::from_number(0), None);
    }

    // Rule: I6
    #[test]
    fn other_versions_and_other_algorithms_and_groups_are_foreign() {
        for (at, value) in [(8, 3), (8, 1), (10, 2), (12, 1)] {
            let mut bytes = segment_header().encode();
            bytes[at] = value;
            let crc = crc32c::crc32c(&bytes[..CRC_AT]);
            bytes[CRC_AT..].copy_from_slice(&crc.to_le_bytes());
            assert_eq!(SegmentHeader::decode(&bytes), Decoded::Foreign);
        }
    }

    #[test]
    fn the_newer_mark_that_is_whole_counts() {
        let mark = |batch| Mark { segment: 1, offset: 64 * batch, batch, last: EntryId::ZERO };
        let mut file = vec![0; MARK_BYTES as usize];
        assert_eq!(Mark::newest(&file), None);
        for batch in [4, 5, 6] {
            let at = mark(batch).slot() as usize;
            file[at..at + HEADER].copy_from_slice(&mark(batch).encode());
            assert_eq!(Mark::newest(&file), Some(mark(batch)));
        }
        file[20] ^= 1;
        assert_eq!(Mark::newest(&file), Some(mark(5)), "a torn mark leaves the previous one intact");
        assert_eq!(Mark::newest(&file[..40]), None, "shorter than a slot");
    }
}

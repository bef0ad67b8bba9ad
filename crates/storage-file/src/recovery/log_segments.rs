//! Finds the segments that form the log.
//!
//! Each segment's header identifies the previous segment, so we follow these links backward from the newest
//! one. Any segment that the links skip was abandoned because of corruption, and a newer segment took its
//! place.

use atomix_storage::StorageError;

use crate::format::{Decoded, SegmentHeader};
use crate::window::{Read, Window};

/// A segment file that recovery found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    /// The number in the file's name.
    pub(crate) number: u64,
    pub(crate) length: u64,
    /// The decoded header. A header whose segment number doesn't match the file name is treated as invalid.
    /// Either the file was reused and has no new header yet, or a write went to the wrong place.
    pub(crate) head: Decoded<SegmentHeader>,
}

impl Segment {
    pub(crate) fn header(&self) -> Option<&SegmentHeader> {
        match &self.head {
            Decoded::Valid(header) => Some(header),
            _ => None,
        }
    }
}

/// Reads every segment's header. `files` contains the segments' numbers and lengths, in ascending order.
pub(crate) fn heads(files: &[(u64, u64)], read: &mut Read<'_>) -> Result<Vec<Segment>, StorageError> {
    let mut segments = Vec::with_capacity(files.len());
    for (number, length) in files {
        let mut window = Window::new(read, *number, 0);
        let head = match window.header(0)?.map_or(Decoded::Invalid, SegmentHeader::decode) {
            Decoded::Valid(header) if header.segment != *number => Decoded::Invalid,
            head => head,
        };
        segments.push(Segment { number: *number, length: *length, head });
    }
    Ok(segments)
}

/// Returns the segments that form the log, in ascending order. The scan checks later whether each one really
/// continues from the one before.
pub(crate) fn log_segments(segments: &[Segment]) -> Vec<Segment> {
    let mut log_segments = Vec::new();
    let mut limit = u64::MAX;
    // If the previous segment is missing or lost its header, continue with the nearest earlier one. The scan
    // will then detect the gap.
    for segment in segments.iter().rev() {
        if segment.number > limit {
            continue;
        }
        let Some(header) = segment.header() else { continue };
        log_segments.push(*segment);
        if header.follows == 0 {
            break;
        }
        limit = header.follows;
    }
    log_segments.reverse();
    log_segments
}

#[cfg(test)]
mod tests {
    use atomix_protocol::EntryId;

    use super::*;

    /// A segment, and the one that it follows. `None` means that it has no valid header.
    fn segment(number: u64, follows: Option<u64>) -> Segment {
        let header = |follows| SegmentHeader {
            segment: number,
            follows,
            at: 64,
            first_batch: number,
            base: EntryId::ZERO,
            seed: 0,
        };
        let head = follows.map_or(Decoded::Invalid, |follows| Decoded::Valid(header(follows)));
        Segment { number, length: 100, head }
    }

    #[test]
    fn from_the_newest_back() {
        type Described<'a> = &'a [(u64, Option<u64>)];
        let cases: [(Described<'_>, &[u64]); 9] = [
            (&[], &[]),
            (&[(1, None)], &[]),
            (&[(1, Some(0)), (2, Some(1)), (3, Some(2))], &[1, 2, 3]),
            (&[(5, Some(4)), (6, Some(5))], &[5, 6]),
            (&[(1, Some(0)), (2, Some(1)), (3, None)], &[1, 2]),
            (&[(1, Some(0)), (2, Some(1)), (3, Some(2)), (4, Some(1))], &[1, 4]),
            (&[(1, Some(0)), (2, Some(1)), (3, Some(0))], &[3]),
            (&[(1, Some(0)), (3, Some(2))], &[1, 3]),
            (&[(1, Some(0)), (2, None), (3, Some(2))], &[1, 3]),
        ];
        for (segments, wanted) in cases {
            let segments: Vec<Segment> =
                segments.iter().map(|(number, follows)| segment(*number, *follows)).collect();
            let found: Vec<u64> = log_segments(&segments).iter().map(|segment| segment.number).collect();
            assert_eq!(found, wanted, "{segments:?}");
        }
    }
}

//! Finds the segments that form the log.
//!
//! Each segment names the previous one, so the log is found from its newest segment backwards. Other segments
//! were corrupted, and a newer segment has taken their place.

use atomix_storage::StorageError;

use crate::format::{Decoded, SegmentHeader};
use crate::window::{Read, Window};

/// The file of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    /// Number in the name of the file.
    pub(crate) number: u64,
    pub(crate) length: u64,
    /// Decoded header. A header with another segment number is invalid: the file was reused without a new
    /// header, or a write went to the wrong place.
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

/// Reads the headers of all segments. `files` contains numbers and lengths, ascending.
///
/// # Errors
/// If a file can't be read.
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

/// Returns the segments that form the log, ascending. The scan checks whether their
/// batches really continue each other.
pub(crate) fn log_segments(segments: &[Segment]) -> Vec<Segment> {
    let mut log_segments = Vec::new();
    let mut limit = u64::MAX;
    // If the previous segment is missing or has lost its header, take the nearest earlier one. The gap then
    // shows that something is missing.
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

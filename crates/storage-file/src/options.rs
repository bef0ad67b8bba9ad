//! Options of the file storage.

use atomix_protocol::limits;

/// Options of the file storage. They may change between two starts with the same directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileOptions {
    /// Length of a log segment. A longer batch gets a segment of its own length. With the default, the first
    /// three are shorter.
    pub segment_bytes: u64,
}

impl FileOptions {
    /// Shortest log segment.
    pub const SEGMENT_BYTES_MIN: u64 = 512;
}

impl Default for FileOptions {
    fn default() -> Self {
        FileOptions { segment_bytes: limits::SEGMENT_BYTES }
    }
}

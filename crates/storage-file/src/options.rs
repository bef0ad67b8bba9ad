//! Settings for the file storage.

use atomix_protocol::limits;

/// Settings for the file storage. You can change them between restarts, even for an existing data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileOptions {
    /// The size of a log segment file in bytes. The default is 64 MiB.
    ///
    /// A batch that is larger than this gets a segment that is large enough to hold it. With the default
    /// size, the first three segments are smaller.
    pub segment_bytes: u64,
}

impl FileOptions {
    /// The smallest allowed value of [`segment_bytes`](Self::segment_bytes).
    pub const SEGMENT_BYTES_MIN: u64 = 512;
}

impl Default for FileOptions {
    fn default() -> Self {
        FileOptions { segment_bytes: limits::SEGMENT_BYTES }
    }
}

//! Settings for the redb storage.

/// Settings for the redb storage. You can change them between restarts, even for an existing data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedbOptions {
    /// The number of bytes of memory to use for caching database pages. The default is 64 MiB.
    pub cache_bytes: usize,
    /// The number of bytes of disk space to reserve for writes when the disk is full. The default is 16 MiB,
    /// and zero disables the reserve.
    pub reserve_bytes: u64,
}

impl Default for RedbOptions {
    fn default() -> Self {
        RedbOptions { cache_bytes: 64 << 20, reserve_bytes: 16 << 20 }
    }
}

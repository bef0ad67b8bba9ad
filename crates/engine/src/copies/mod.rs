//! Hashes of this server's copies of resources. The leader compares them to detect divergence.

pub(crate) mod checksums;
pub(crate) mod digests;

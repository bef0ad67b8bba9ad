//! Test suites that check whether a storage backend or transport meets the requirements of its trait.

pub mod storage;
#[cfg(feature = "transport")]
pub mod transport;

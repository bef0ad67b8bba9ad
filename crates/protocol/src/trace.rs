//! Earlier names of the items in [`digest`].

use crate::digest;
pub use crate::digest::{Part, Stop};

/// Earlier name of [`digest::DIGESTS`].
pub const AGREEMENT: &str = digest::DIGESTS;

/// Earlier name of [`digest::Digest`].
pub type Trace = digest::Digest;

/// Earlier name of [`digest::DigestKey`].
pub type TraceKey = digest::DigestKey;

/// Earlier name of [`digest::DigestReport`].
pub type TraceReport = digest::DigestReport;

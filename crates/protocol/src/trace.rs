//! Earlier names of the items in [`digest`].

use crate::digest;
pub use crate::digest::{Part, Stop};

/// Earlier name of [`digest::DIGESTS`].
#[deprecated(note = "use `digest::DIGESTS`")]
pub const AGREEMENT: &str = digest::DIGESTS;

/// Earlier name of [`digest::Digest`].
#[deprecated(note = "use `digest::Digest`")]
pub type Trace = digest::Digest;

/// Earlier name of [`digest::DigestKey`].
#[deprecated(note = "use `digest::DigestKey`")]
pub type TraceKey = digest::DigestKey;

/// Earlier name of [`digest::DigestReport`].
#[deprecated(note = "use `digest::DigestReport`")]
pub type TraceReport = digest::DigestReport;

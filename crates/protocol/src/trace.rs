//! The former names of the items in [`digest`], which are kept for compatibility.

use crate::digest;
pub use crate::digest::{Part, Stop};

/// The former name of [`digest::DIGESTS`].
#[deprecated(note = "use `digest::DIGESTS`")]
pub const AGREEMENT: &str = digest::DIGESTS;

/// The former name of [`digest::Digest`].
#[deprecated(note = "use `digest::Digest`")]
pub type Trace = digest::Digest;

/// The former name of [`digest::DigestKey`].
#[deprecated(note = "use `digest::DigestKey`")]
pub type TraceKey = digest::DigestKey;

/// The former name of [`digest::DigestReport`].
#[deprecated(note = "use `digest::DigestReport`")]
pub type TraceReport = digest::DigestReport;

//! Stores the results of a transaction's reads in its idempotency record, so that a retry can return them.
//!
//! Gateways of other versions read these records, and a retry may ask for another form of JSON than the first
//! attempt did. The results are therefore plain JSON, unless that would lose something that the caller can
//! receive. In that case, they are `$` followed by tagged JSON. A gateway without tags can't parse that, and
//! responds as if the results had been too large to store.

use atomix::json::is_lossy;
use atomix::resource::encoding::Any;
use bytes::Bytes;
use serde_json::value::{RawValue, to_raw_value};

use super::tags::{with_tags, without_tags};
use super::{Data, Style};

pub(crate) fn to_note(reads: Any) -> Bytes {
    if Style::current().is_response_tagged && is_lossy(&reads) {
        with_tags(reads, usize::MAX).map(|tagged| format!("${tagged}")).unwrap_or_default().into()
    } else {
        reads.to_string().into()
    }
}

/// Returns the stored results in the form that the current request asks for, or `None` if there are none.
pub(crate) fn from_note(note: &[u8]) -> Option<Box<RawValue>> {
    let note = str::from_utf8(note).ok()?;
    let reads = match note.strip_prefix('$') {
        Some(tagged) => Data(without_tags(serde_json::from_str(tagged).ok()?).ok()?),
        None if Style::current().is_response_tagged => Data::from_plain(note).ok()?,
        None => return serde_json::from_str(note).ok(),
    };
    to_raw_value(&reads).ok()
}

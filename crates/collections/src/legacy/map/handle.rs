//! Client-side translation of a table's writes, range reads and watches into the operations of a legacy map.

use std::future::ready;

use atomix_resource::fencing::FencingToken;
use atomix_resource::{Call, Consistency, Handle, Sequence};
use bytes::Bytes;

use super::{MapState, op};
use crate::map::MapError;
use crate::map::handle::backend::{WriteFuture, sent};
use crate::map::table::op::{Entry, MapRefusal, Page, Range, Scope, Write};
use crate::map::table::{Span, When, Written};

/// Immediately submits the legacy operation that corresponds to `write`. Fails if `write` has a TTL.
pub(crate) fn write(
    map: &Handle<MapState>,
    fence: Option<FencingToken>,
    write: Write,
) -> WriteFuture<Written> {
    let Write { key, value, when, keep_ms } = write;
    if keep_ms.is_some() {
        return Box::pin(ready(Err(unsupported(map))));
    }
    let done_if_held = |before: Option<Entry>| Ok(Written { done: before.is_some(), before });
    let done_if = |done| Ok(Written { done, before: None });
    match (value, when) {
        (Some(value), When::Always) => {
            sent(map, fence, op::Put { key, value }, |before| Ok(Written { done: true, before: before? }))
        }
        (Some(value), When::Absent) => sent(map, fence, op::PutIfAbsent { key, value }, |held| {
            held.map(|before| Written { done: before.is_none(), before })
        }),
        (Some(value), When::Present) => sent(map, fence, op::Replace { key, value }, done_if_held),
        (Some(value), When::Version(version)) => {
            sent(map, fence, op::ReplaceIf { key, version, value }, done_if)
        }
        (None, When::Version(version)) => sent(map, fence, op::RemoveIf { key, version }, done_if),
        (None, _) => sent(map, fence, op::Remove { key }, done_if_held),
    }
}

/// Requests the page of entries that follows the key `last`.
///
/// A legacy map can only be read in full and in ascending order, so any other range fails. The range's
/// `limit` is ignored, and the caller must enforce it.
pub(crate) fn page(
    map: &Handle<MapState>,
    range: &Range,
    last: Option<&Bytes>,
    consistency: Consistency,
) -> Result<Call<Page>, MapError> {
    if range.is_backwards || range.span != Span::default() {
        return Err(unsupported(map));
    }
    Ok(map.query(&op::Entries { after: last.cloned() }, consistency))
}

/// Registers a watch on the whole map or on one key. Fails if `scope` is a range.
pub(crate) fn watch(
    map: &Handle<MapState>,
    scope: Scope,
    numbered: impl FnMut(Sequence),
) -> Result<Call<Result<Option<Entry>, MapRefusal>>, MapError> {
    let scope = match scope {
        Scope::All => op::Scope::All,
        Scope::Key(key) => op::Scope::Key(key),
        Scope::Span(_) => return Err(unsupported(map)),
    };
    Ok(map.command_numbered(&op::Watch { scope }, numbered))
}

/// Returns the error for a feature that legacy maps don't support, namely ranges and TTLs.
pub(crate) fn unsupported(map: &Handle<MapState>) -> MapError {
    MapError::EarlierMap(map.path().into())
}

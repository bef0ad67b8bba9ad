//! Routes for listing and clearing a map's entries.

use std::ops::Bound;

use atomix::collections::map::range_versioned;
use atomix::resource::encoding::Any;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::spelling::hint;
use super::{Map, fenced, key_of, problem};
use crate::callers::Caller;
use crate::data::{Freshness, consistency};
use crate::fences::{FenceHeader, Fences};
use crate::gateway::Routes;
use crate::problem::{Problem, Result};
use crate::request::json::{Data, Json};
use crate::request::{At, Params};

const PAGE_ENTRIES: u64 = 100;
const MAX_PAGE_ENTRIES: u64 = 10_000;
/// A page ends as soon as its entries reach this many bytes of JSON.
pub(super) const PAGE_BYTES: usize = 1 << 20;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(list_entries, clear_map)).merge(super::watch::routes())
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Range {
    /// Selects the string keys that start with this prefix. Can't be combined with `from` or `to`.
    prefix: Option<String>,
    /// The start of the key range (inclusive).
    from: Option<String>,
    /// The end of the key range (exclusive).
    to: Option<String>,
    /// Parses `from` and `to` as JSON.
    json_key: Option<bool>,
    /// Returns the entries in descending key order.
    backwards: Option<bool>,
    /// Maximum number of entries, 100 by default.
    #[param(minimum = 1, maximum = 10_000)]
    limit: Option<u64>,
    /// The `next` value from the previous page. Keep the other parameters the same.
    page: Option<String>,
    #[param(inline)]
    consistency: Option<Freshness>,
}

/// A page of entries, sorted by key.
#[derive(Default, Serialize, ToSchema)]
struct EntryPage {
    entries: Vec<Entry>,
    /// Pass this as `page` to get the next page. `null` on the last page.
    #[schema(required)]
    next: Option<String>,
    /// A hint that you may need `json_key`. It appears on the first page if you didn't set `json_key` and the
    /// `from` or `to` key exists in the map only in its JSON form.
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct Entry {
    key: Data,
    value: Data,
    version: u64,
    /// Present if the value contains something that JSON can't represent, such as bytes or NaN. Writing such a
    /// value back changes it unless you set `keep_types`.
    #[serde(skip_serializing_if = "Option::is_none")]
    is_lossy: Option<bool>,
}

type Bounds = (Bound<Any>, Bound<Any>);

impl Range {
    fn bounds(&self) -> Result<Bounds> {
        let bound = |text: &Option<String>, bound: fn(Any) -> Bound<Any>| {
            text.as_deref().map_or(Ok(Bound::Unbounded), |text| key_of(text, self.json_key).map(bound))
        };
        let (mut low, mut high) = match &self.prefix {
            None => (bound(&self.from, Bound::Included)?, bound(&self.to, Bound::Excluded)?),
            Some(prefix) if self.from.is_none() && self.to.is_none() => bounds_of(prefix),
            Some(_) => return Err(Problem::malformed("`prefix` can't be combined with `from` or `to`")),
        };
        if let Some(page) = &self.page {
            let last = Bound::Excluded(cursor::decode(page)?);
            *(if self.backwards == Some(true) { &mut high } else { &mut low }) = last;
        }
        Ok((low, high))
    }
}

/// Returns the range of the strings that start with `prefix`. Keys are sorted by their UTF-8 bytes.
fn bounds_of(prefix: &str) -> Bounds {
    let mut above = prefix.trim_end_matches(char::MAX).to_owned();
    let high = match above.pop().and_then(|last| (last..=char::MAX).nth(1)) {
        Some(next) => Bound::Excluded(Any::Text(format!("{above}{next}"))),
        None => Bound::Unbounded,
    };
    (Bound::Included(Any::Text(prefix.into())), high)
}

/// Page cursors. A cursor is the page's last key in its stored encoding, written in hexadecimal. JSON
/// wouldn't work, because different keys can have the same JSON.
pub(super) mod cursor {
    use atomix::resource::encoding::{Any, decode_value, encode_value};

    use crate::problem::{Problem, Result};

    pub(crate) fn encode(key: &Any) -> Result<String> {
        Ok(encode_value(key)?.iter().map(|byte| format!("{byte:02x}")).collect())
    }

    pub(crate) fn decode(text: &str) -> Result<Any> {
        let byte = |digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
        let bytes: Option<Vec<u8>> = text.as_bytes().chunks(2).map(byte).collect();
        let key = bytes.and_then(|bytes| decode_value(&bytes).ok());
        key.ok_or_else(|| {
            Problem::malformed("`page` is invalid: pass the `next` value from the previous page")
        })
    }
}

/// Validates the `limit` parameter, or returns its default.
pub(super) fn page_limit(limit: Option<u64>) -> Result<u64> {
    let limit = limit.unwrap_or(PAGE_ENTRIES);
    if !(1..=MAX_PAGE_ENTRIES).contains(&limit) {
        return Err(Problem::malformed(format!("`limit` must be between 1 and {MAX_PAGE_ENTRIES}")));
    }
    Ok(limit)
}

/// Returns a page of entries.
///
/// The pages don't form a consistent snapshot, but an entry that doesn't change while you read them appears
/// exactly once.
#[utoipa::path(get, path = "/v1/maps/entries/{*path}", tag = "maps", params(At, Range), responses(
    (status = 200, description = "A page of entries, which is empty if the map doesn't exist",
        body = EntryPage),
))]
async fn list_entries(caller: Caller, At(path): At, Params(range): Params<Range>) -> Result<Json<EntryPage>> {
    let limit = page_limit(range.limit)?;
    let bounds = range.bounds()?;
    let read = |map: Map| read_page(map, &range, bounds.clone(), limit);
    let mut page = caller.find(&path, read).await?.unwrap_or_default();
    for bound in [&range.from, &range.to] {
        if let (Some(text), None, None) = (bound, range.json_key, &range.page)
            && page.detail.is_none()
        {
            page.detail = Box::pin(hint(&caller, &path, &Any::Text(text.clone()))).await;
        }
    }
    Ok(Json(page))
}

async fn read_page(map: Map, range: &Range, bounds: Bounds, limit: u64) -> Result<EntryPage> {
    // The range for some prefixes, such as the empty one, has no upper bound. Such a range also includes keys
    // that aren't strings, which must be skipped.
    let skips_keys = range.prefix.is_some() && bounds.1 == Bound::Unbounded;
    let entries = range_versioned(&map.with_consistency(consistency(range.consistency)), bounds);
    // Read one extra entry to find out whether there is another page.
    let entries = if skips_keys { entries } else { entries.limit(limit + 1) };
    let mut entries = if range.backwards == Some(true) { entries.backwards() } else { entries };
    let mut page = EntryPage::default();
    let mut bytes = 0;
    while let Some(entry) = entries.next().await {
        let (key, entry) = entry?;
        if skips_keys && !matches!(key, Any::Text(_)) {
            continue;
        }
        if let Some(last) = page.entries.last()
            && (page.entries.len() as u64 == limit || bytes >= PAGE_BYTES)
        {
            page.next = Some(cursor::encode(&last.key.0)?);
            break;
        }
        bytes += key.to_string().len() + entry.value.to_string().len();
        page.entries.push(Entry {
            is_lossy: atomix::json::is_lossy(&entry.value).then_some(true),
            key: Data(key),
            value: Data(entry.value),
            version: entry.version.index().0,
        });
    }
    Ok(page)
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Clear {
    /// Must be `true`. This protects you from clearing the map when you meant to remove a single entry.
    all: bool,
}

/// Removes all entries.
#[utoipa::path(delete, path = "/v1/maps/entries/{*path}", tag = "maps", params(At, Clear, FenceHeader), responses(
    (status = 204, description = "The map is empty"),
))]
async fn clear_map(
    caller: Caller,
    At(path): At,
    Params(clear): Params<Clear>,
    fences: Fences,
) -> Result<StatusCode> {
    if !clear.all {
        return Err(Problem::malformed(
            "this request would remove every entry in the map. To remove a single entry, use \
             /v1/maps/entry. If you really want to remove them all, add `all=true`",
        ));
    }
    let (caller, fences) = (&caller, &fences);
    let clear = |map: Map| async move {
        if fences.are_several() {
            return fences.commit(caller, |txn| _ = map.within(txn).clear()).await;
        }
        fenced(map, fences).clear().await.map_err(problem)
    };
    caller.find(&path, clear).await.map(|_| StatusCode::NO_CONTENT)
}

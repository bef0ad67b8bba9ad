//! How many entries one reply holds. The frozen kind of map relies on these sizes too.

use bytes::Bytes;

use crate::map::table::op::{Entry, Page};

/// Size at which a page ends. The entry that reaches this size is still included. Even with
/// the largest entry, a page stays far below the size of a frame.
const PAGE_BYTES: usize = 256 << 10;
/// Size that an entry adds to a page, besides its key and value.
const ENTRY_BYTES: usize = 16;

/// Returns a page of the first entries, at most `limit`.
pub(crate) fn page(mut rest: impl Iterator<Item = (Bytes, Entry)>, limit: usize) -> Page {
    let mut page = Page { entries: Vec::new(), more: false };
    let mut bytes = 0;
    while bytes < PAGE_BYTES && page.entries.len() < limit {
        let Some((key, entry)) = rest.next() else { return page };
        bytes += key.len() + entry.value.len() + ENTRY_BYTES;
        page.entries.push((key, entry));
    }
    page.more = rest.next().is_some();
    page
}

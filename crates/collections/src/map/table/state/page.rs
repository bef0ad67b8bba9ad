//! Splits entries into pages that each fit in one response. Legacy maps use this code too, so its limits are
//! part of their frozen behavior.

use bytes::Bytes;

use crate::map::table::op::{Entry, Page};

/// The size at which a page is full. The entry that crosses this limit is still included, but even the
/// largest entry leaves the page well below the maximum frame size.
const PAGE_BYTES: usize = 256 << 10;
/// The overhead that each entry adds to a page's size, in addition to its key and value.
const ENTRY_BYTES: usize = 16;

/// Builds a page from the first entries of `rest`, stopping after `limit` entries or when the page is full.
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

//! Key ranges, and the stream that reads the entries in a range one page at a time.

use std::fmt;
use std::future::poll_fn;
use std::ops::{
    Bound, Range as HalfOpen, RangeBounds, RangeFrom, RangeFull, RangeInclusive, RangeTo, RangeToInclusive,
};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::vec;

use atomix_resource::{Call, Consistency, Joinable, ResourceError};
use bytes::Bytes;
use futures_core::Stream;
use serde::Serialize;

use super::backend::MapBackend;
use super::encoding::{Encoding, selecting_key};
use crate::map::error::MapError;
use crate::map::table::Span;
use crate::map::table::op::{Entry, Page, Range};

/// A range of keys, used to read, watch or remove part of a map.
///
/// You can use any Rust range (`a..b`, `a..=b`, `a..`, `..b`, `..=b` or `..`), a pair of [`Bound`]s, or a
/// [`Prefix`].
///
/// Keys are sorted by their [encoding](atomix_resource::encoding). Numbers, strings and lists of them sort
/// the same way as in Rust.
pub trait KeyRange {
    /// Converts this range to a range of encoded keys.
    ///
    /// # Errors
    /// Fails if one of the bounds can't be encoded.
    #[doc(hidden)]
    fn span(&self) -> Result<Span, ResourceError>;
}

/// A [`KeyRange`] that covers all keys that start with the given string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prefix<'a>(pub &'a str);

impl KeyRange for Prefix<'_> {
    fn span(&self) -> Result<Span, ResourceError> {
        let prefix = selecting_key(self.0)?;
        // Remove the string's terminator, which leaves the bytes that all matching keys start with.
        Ok(Span::starting_with(prefix.slice(..prefix.len() - 1)))
    }
}

impl KeyRange for RangeFull {
    fn span(&self) -> Result<Span, ResourceError> {
        Ok(Span::default())
    }
}

macro_rules! ranges {
    ($($range:ty),*) => {$(
        impl<Q: Serialize> KeyRange for $range {
            fn span(&self) -> Result<Span, ResourceError> {
                Ok(Span::between(bound::<Q>(self.start_bound())?, bound::<Q>(self.end_bound())?))
            }
        }
    )*};
}

ranges! {
    HalfOpen<Q>, RangeInclusive<Q>, RangeFrom<Q>, RangeTo<Q>, RangeToInclusive<Q>, (Bound<Q>, Bound<Q>)
}

fn bound<Q: Serialize>(bound: Bound<&Q>) -> Result<Bound<Bytes>, ResourceError> {
    Ok(match bound {
        Bound::Included(key) => Bound::Included(selecting_key(key)?),
        Bound::Excluded(key) => Bound::Excluded(selecting_key(key)?),
        Bound::Unbounded => Bound::Unbounded,
    })
}

/// A function that decodes an entry into the item that the caller wants, such as a key or a key-value pair.
pub(crate) type Read<T> = fn(Encoding, &Bytes, &Entry) -> Result<T, MapError>;

/// A stream of the entries in a range of keys, which are fetched in pages of about 256 KiB.
///
/// Call [`next`](Self::next) to get one entry at a time, or [`all`](Self::all) to collect them. This type
/// also implements [`Stream`].
///
/// Each page is fetched with the handle's consistency level once you have consumed the previous page, so the
/// entries are not a point-in-time snapshot. An entry that doesn't change while you read is returned exactly
/// once.
#[must_use = "nothing is read until you await the first entry"]
pub struct Entries<T> {
    backend: MapBackend,
    consistency: Consistency,
    /// The range to read, or the error from encoding it. Its `limit` counts down as pages arrive.
    range: Result<Range, ResourceError>,
    reading: Option<Call<Page>>,
    page: vec::IntoIter<(Bytes, Entry)>,
    /// The last key of the most recent page. The next page continues from there.
    last: Option<Bytes>,
    is_over: bool,
    read: Read<T>,
}

impl<T> Entries<T> {
    pub(super) fn new(
        backend: MapBackend,
        consistency: Consistency,
        span: Result<Span, ResourceError>,
        read: Read<T>,
    ) -> Self {
        let range = span.map(|span| Range { span, is_backwards: false, limit: u64::MAX });
        let page = Vec::new().into_iter();
        Entries { backend, consistency, range, reading: None, page, last: None, is_over: false, read }
    }

    /// Reverses the order, so that the stream starts with the last key of the range.
    pub fn backwards(mut self) -> Self {
        if let Ok(range) = &mut self.range {
            range.is_backwards = true;
        }
        self
    }

    /// Limits the stream to at most `entries` entries. Entries beyond the limit aren't fetched.
    pub fn limit(mut self, entries: u64) -> Self {
        if let Ok(range) = &mut self.range {
            range.limit = entries;
        }
        self
    }

    /// Returns the next entry, or `None` if there are no more entries in the range.
    ///
    /// This method is cancel safe: if you drop the future before it completes, no entry is lost.
    ///
    /// # Errors
    /// Returns [`MapError::Unreadable`] for an entry that can't be decoded. You can call `next` again to
    /// continue with the following entry.
    ///
    /// Any other error, such as [`MapError::EarlierMap`] or the loss of the session, closes the stream.
    #[expect(
        clippy::should_implement_trait,
        reason = "this method returns a future, like `next` on other streams"
    )]
    pub fn next(&mut self) -> Joinable<impl Future<Output = Option<Result<T, MapError>>> + Send> {
        Joinable::new(poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)))
    }

    /// Collects the entries into a `Vec`. The first page is requested as soon as you call this method.
    ///
    /// # Errors
    /// Fails if [`Entries::next`] would return an error for any part of the range. No entries are returned in
    /// that case.
    pub fn all(mut self) -> impl Future<Output = Result<Vec<T>, MapError>> + Send + use<T> {
        // Ignore an error here, because `poll` repeats the request and reports the error then.
        self.reading = self.ask().ok().or(self.reading);
        async move {
            let mut all = Vec::new();
            while let Some(entry) = poll_fn(|cx| self.poll(cx)).await {
                all.push(entry?);
            }
            all.iter().map(|(key, entry)| (self.read)(self.backend.encoding(), key, entry)).collect()
        }
    }

    /// Submits the query for the next page.
    fn ask(&self) -> Result<Call<Page>, MapError> {
        self.backend.page(self.range.as_ref().map_err(Clone::clone)?, self.last.as_ref(), self.consistency)
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<(Bytes, Entry), MapError>>> {
        loop {
            if let Some(entry) = self.page.next() {
                return Poll::Ready(Some(Ok(entry)));
            }
            if self.is_over || self.range.as_ref().is_ok_and(|range| range.limit == 0) {
                return Poll::Ready(None);
            }
            let page = ready!(self.poll_page(cx));
            self.is_over = !page.as_ref().is_ok_and(|page| page.more);
            let mut entries = page?.entries;
            self.last = entries.last().map(|(key, _)| key.clone());
            if let Ok(range) = &mut self.range {
                // Enforce the limit here, because a legacy map ignores it.
                entries.truncate(usize::try_from(range.limit).unwrap_or(usize::MAX));
                range.limit -= entries.len() as u64;
            }
            self.page = entries.into_iter();
        }
    }

    /// Polls for the next page, submitting the query first if necessary.
    fn poll_page(&mut self, cx: &mut Context<'_>) -> Poll<Result<Page, MapError>> {
        let reading = match &mut self.reading {
            Some(reading) => reading,
            None => self.reading.insert(self.ask()?),
        };
        let page = ready!(Pin::new(reading).poll(cx));
        self.reading = None;
        Poll::Ready(Ok(page?.1))
    }
}

impl<T> Stream for Entries<T> {
    type Item = Result<T, MapError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.poll(cx));
        let read = |(key, entry)| (self.read)(self.backend.encoding(), &key, &entry);
        Poll::Ready(next.map(|next| next.and_then(read)))
    }
}

impl<T> fmt::Debug for Entries<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entries").field("range", &self.range).finish_non_exhaustive()
    }
}

//! Reads a stored state piece by piece without restoring it, so that an export needs only a small buffer for
//! a state of any size.

use std::io;
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::Arc;

use atomix_session::RestoreError;
use serde::de::DeserializeOwned;

/// The minimum number of bytes to read at a time.
const WINDOW_BYTES: usize = 32 << 10;

/// A function that fills a buffer with the bytes at the given offset.
type ReadAt = dyn Fn(u64, &mut [u8]) -> io::Result<()> + Send + Sync;

/// A reader that decodes postcard values one at a time from a range of stored bytes.
///
/// The reader keeps only a window of the bytes in memory, so an export can process a state of any size
/// without restoring it.
#[derive(Clone)]
pub struct Stored {
    read_at: Arc<ReadAt>,
    /// The buffered bytes, which come just before `unread` in the source. The first `used` of them were
    /// already decoded.
    window: Vec<u8>,
    used: usize,
    unread: Range<u64>,
}

impl std::fmt::Debug for Stored {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Stored").field(&self.range()).finish()
    }
}

impl Stored {
    /// Creates a reader for a range of bytes. `read_at` must fill its buffer with the bytes at the given
    /// offset.
    pub fn new(
        read_at: impl Fn(u64, &mut [u8]) -> io::Result<()> + Send + Sync + 'static,
        range: Range<u64>,
    ) -> Self {
        Stored { read_at: Arc::new(read_at), window: Vec::new(), used: 0, unread: range }
    }

    /// Returns a reader for another range of the same source.
    #[must_use]
    pub fn at(&self, range: Range<u64>) -> Self {
        Stored { read_at: self.read_at.clone(), window: Vec::new(), used: 0, unread: range }
    }

    /// Returns the range of bytes that haven't been decoded yet.
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        self.unread.start - (self.window.len() - self.used) as u64..self.unread.end
    }

    /// Returns `true` if all bytes have been decoded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.range().is_empty()
    }

    /// Decodes the next value.
    ///
    /// # Errors
    /// Fails if the source can't be read, or if the next bytes aren't a valid `T`.
    pub fn read<T: DeserializeOwned>(&mut self) -> Result<T, RestoreError> {
        loop {
            match postcard::take_from_bytes(&self.window[self.used..]) {
                Ok((value, rest)) => {
                    self.used = self.window.len() - rest.len();
                    return Ok(value);
                }
                Err(postcard::Error::DeserializeUnexpectedEnd) if !self.unread.is_empty() => self.widen()?,
                Err(error) => return Err(RestoreError(error.to_string())),
            }
        }
    }

    /// Loads all remaining bytes into memory and decodes them as one value.
    ///
    /// Use this for a small state whose last fields are optional, since such a state can be decoded only when
    /// all its bytes are available.
    ///
    /// # Errors
    /// Fails if the source can't be read, or if the bytes aren't a valid `T`.
    pub fn whole<T: DeserializeOwned>(mut self) -> Result<T, RestoreError> {
        while !self.unread.is_empty() {
            self.widen()?;
        }
        self.read()
    }

    /// Skips over a list or map, and returns an iterator that can read its elements later.
    ///
    /// # Errors
    /// Fails if the source can't be read, or if the next bytes aren't a valid list of `T`.
    pub fn list<T: DeserializeOwned>(&mut self) -> Result<StoredList<T>, RestoreError> {
        let length: u64 = self.read()?;
        let start = self.range().start;
        for _ in 0..length {
            self.read::<T>()?;
        }
        Ok(StoredList { rest: self.at(start..self.range().start), element: PhantomData })
    }

    /// Returns an empty list, to stand in for a list that the stored state doesn't have.
    #[must_use]
    pub fn no_list<T>(&self) -> StoredList<T> {
        StoredList { rest: self.at(0..0), element: PhantomData }
    }

    /// Skips the next `length` bytes, and returns a separate reader for them.
    pub(crate) fn split_off_front(&mut self, length: u64) -> Result<Self, RestoreError> {
        let Range { start, end } = self.range();
        let middle = start.checked_add(length).filter(|middle| *middle <= end);
        let middle = middle.ok_or_else(|| RestoreError("a part is longer than the snapshot".into()))?;
        *self = self.at(middle..end);
        Ok(self.at(start..middle))
    }

    /// Reads more of the source into the window. Each call at least doubles the undecoded bytes, if that many
    /// remain, so that decoding a long value takes only a few attempts.
    fn widen(&mut self) -> Result<(), RestoreError> {
        self.window.drain(..std::mem::take(&mut self.used));
        let kept = self.window.len();
        let more = (kept.max(WINDOW_BYTES) as u64).min(self.unread.end - self.unread.start);
        self.window.resize(kept + more as usize, 0);
        let read = (self.read_at)(self.unread.start, &mut self.window[kept..]);
        self.unread.start += more;
        read.map_err(|error| RestoreError(error.to_string()))
    }
}

/// An iterator that decodes the elements of a stored list or map. Each element must be at least one byte
/// long.
#[derive(Debug)]
pub struct StoredList<T> {
    rest: Stored,
    element: PhantomData<T>,
}

impl<T: DeserializeOwned> Iterator for StoredList<T> {
    type Item = Result<T, RestoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        (!self.rest.is_empty()).then(|| self.rest.read())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(bytes: Vec<u8>) -> Stored {
        let length = bytes.len() as u64;
        let read_at = move |offset: u64, buffer: &mut [u8]| {
            buffer.copy_from_slice(&bytes[offset as usize..][..buffer.len()]);
            Ok(())
        };
        Stored::new(read_at, 0..length)
    }

    #[test]
    fn lists_are_read_side_by_side_with_values_of_any_length() {
        let texts = [0, 1, WINDOW_BYTES - 5, 7, 5 * WINDOW_BYTES].map(|length| "x".repeat(length)).to_vec();
        let bytes = postcard::to_allocvec(&(&texts, 7_u8, vec![300_u64, 2])).unwrap();
        let mut state = stored(bytes.clone());
        let first = state.list::<String>().unwrap();
        assert_eq!(state.read(), Ok(7_u8));
        assert_eq!(state.list().unwrap().collect::<Result<Vec<u64>, _>>(), Ok(vec![300, 2]));
        assert_eq!(first.collect::<Result<Vec<_>, _>>(), Ok(texts));
        assert!(state.is_empty());
        assert!(stored(bytes[..2 * WINDOW_BYTES].to_vec()).list::<String>().is_err());
    }
}

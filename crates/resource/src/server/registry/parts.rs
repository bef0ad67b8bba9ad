//! Reads a registry snapshot one part at a time, without loading all of it into memory.
//!
//! Each *part* consists of an 8-byte length, a header with the part's name and version, and a body.

use std::io::{self, Read};

use atomix_protocol::DecodeError;
use atomix_session::RestoreError;
use bytes::Bytes;
use serde::de::DeserializeOwned;

/// How many bytes to read at the start of each snapshot part. This is enough to include the part's headers,
/// unless a resource type has a very long name.
const START_BYTES: u64 = 4 << 10;

pub(super) struct Parts<'a> {
    input: &'a mut dyn Read,
    /// The part whose header was already read, but whose body hasn't been taken yet.
    next: Option<Next>,
}

struct Next {
    name: String,
    version: u16,
    /// The start of the body, which was read along with the header.
    start: Vec<u8>,
    /// The number of bytes in the part that follow `start`.
    unread: u64,
}

/// The bytes that follow a part's header. The caller must read all of them before moving on to the next part.
pub(super) struct Body<'a> {
    /// The buffered start of the body. The first `used` bytes were already consumed.
    start: Vec<u8>,
    used: usize,
    rest: io::Take<&'a mut dyn Read>,
}

impl<'a> Parts<'a> {
    pub(super) fn new(input: &'a mut dyn Read) -> Self {
        Parts { input, next: None }
    }

    /// Returns the name of the next part, or `None` at the end of the snapshot.
    pub(super) fn peek(&mut self) -> Result<Option<&str>, RestoreError> {
        if self.next.is_none() {
            let mut start = Vec::new();
            Read::take(&mut *self.input, 8)
                .read_to_end(&mut start)
                .map_err(|error| RestoreError(error.to_string()))?;
            if start.is_empty() {
                return Ok(None);
            }
            let length = u64::from_le_bytes(*start.first_chunk().ok_or_else(truncated)?);
            let mut body = Body { start: Vec::new(), used: 0, rest: Read::take(&mut *self.input, length) };
            body.read_more(length.min(START_BYTES))?;
            let (name, version) = body.take_header("a part")?;
            let start = body.start.split_off(body.used);
            self.next = Some(Next { name, version, start, unread: body.rest.limit() });
        }
        Ok(self.next.as_ref().map(|next| next.name.as_str()))
    }

    /// Returns the version and body of the next part. Fails unless that part has the given name.
    pub(super) fn take(&mut self, name: &str) -> Result<(u16, Body<'_>), RestoreError> {
        self.peek()?;
        let Next { name: found, version, start, unread } = self.next.take().ok_or_else(truncated)?;
        if found != name {
            return Err(RestoreError(format!("found part {found:?} instead of {name:?}")));
        }
        Ok((version, Body { start, used: 0, rest: Read::take(&mut *self.input, unread) }))
    }
}

impl Body<'_> {
    pub(super) fn len(&self) -> u64 {
        (self.start.len() - self.used) as u64 + self.rest.limit()
    }

    /// Decodes a short header from the front of the body. `of` names the item that the header belongs to, for
    /// the error message.
    pub(super) fn take_header<T: DeserializeOwned>(&mut self, of: &str) -> Result<T, RestoreError> {
        match postcard::take_from_bytes(&self.start[self.used..]) {
            Ok((header, rest)) => {
                self.used = self.start.len() - rest.len();
                Ok(header)
            }
            Err(postcard::Error::DeserializeUnexpectedEnd) if self.rest.limit() > 0 => {
                self.read_more(self.rest.limit()).and_then(|()| self.take_header(of))
            }
            Err(_) => Err(RestoreError(format!("header of {of}: {}", DecodeError::Malformed))),
        }
    }

    pub(super) fn into_bytes(mut self) -> Result<Bytes, RestoreError> {
        self.read_more(self.rest.limit())?;
        Ok(Bytes::from(self.start).slice(self.used..))
    }

    /// Buffers `length` more bytes. The length may be corrupt, so the buffer grows only as bytes actually
    /// arrive.
    fn read_more(&mut self, length: u64) -> Result<(), RestoreError> {
        self.start.reserve_exact(length.min(START_BYTES) as usize);
        let read = Read::take(&mut self.rest, length).read_to_end(&mut self.start);
        if read.is_ok_and(|read| read as u64 == length) { Ok(()) } else { Err(truncated()) }
    }
}

impl Read for Body<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.used == self.start.len() {
            return self.rest.read(buffer);
        }
        (&self.start[self.used..]).read(buffer).inspect(|read| self.used += read)
    }
}

fn truncated() -> RestoreError {
    RestoreError(format!("part: {}", DecodeError::Truncated))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::snapshot::write_part;

    fn part(name: &str, body: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        write_part(&mut out, name, 3, &|out| out.write_all(body)).unwrap();
        out
    }

    fn read(name: &str, mut bytes: &[u8]) -> Result<(u16, Bytes), RestoreError> {
        let mut parts = Parts::new(&mut bytes);
        let (version, body) = parts.take(name)?;
        Ok((version, body.into_bytes()?))
    }

    #[test]
    fn names_and_bodies_may_be_longer_than_the_first_read() {
        let long = "n".repeat(2 * START_BYTES as usize);
        for name in ["ab", &long] {
            for body in [&b""[..], long.as_bytes()] {
                assert_eq!(read(name, &part(name, body)), Ok((3, Bytes::copy_from_slice(body))));
            }
        }
    }

    #[test]
    fn a_truncated_or_misnamed_part_is_refused() {
        let whole = part("ab", &[7]);
        for end in 0..whole.len() {
            assert!(read("ab", &whole[..end]).is_err(), "cut at {end}");
        }
        assert!(read("b", &whole).is_err());
    }
}

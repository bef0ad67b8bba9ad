//! Decodes a state incrementally from a stream, so that restoring it doesn't require holding all of its
//! encoded bytes in memory as well.

use std::io::{self, Read};

use crc32c::Crc32cWriter;
use postcard::Error;
use postcard::de_flavors::Flavor;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::snapshot::{NOT_AS_WRITTEN, UNDECODABLE, write_value};

/// The number of bytes to read at a time, unless a single value needs more.
const WINDOW_BYTES: u64 = 64 << 10;

/// Decodes a postcard value that takes up the next `length` bytes of `input`.
///
/// `T` must not be able to nest arbitrarily deep, because this decoder has no depth limit. It must also
/// deserialize strings and bytes as owned values.
///
/// # Errors
/// Fails if the bytes aren't a valid `T`, or if encoding the value again would produce different bytes.
pub(super) fn read_in_pieces<T: Serialize + DeserializeOwned>(
    input: &mut dyn Read,
    length: u64,
) -> Result<T, &'static str> {
    let mut window = Window { input: input.take(length), bytes: Vec::new(), used: 0, crc: 0 };
    let value =
        T::deserialize(&mut postcard::Deserializer::from_flavor(&mut window)).map_err(|_| UNDECODABLE)?;
    if window.left() > 0 {
        return Err(UNDECODABLE);
    }
    let mut again = Crc32cWriter::new(io::sink());
    let is_as_written = write_value(&value, &mut again).is_ok() && again.crc32c() == window.crc;
    if is_as_written { Ok(value) } else { Err(NOT_AS_WRITTEN) }
}

/// A postcard input that buffers only the part of the stream that is being decoded.
struct Window<'a> {
    input: io::Take<&'a mut dyn Read>,
    bytes: Vec<u8>,
    /// The number of bytes at the start of `bytes` that were already decoded.
    used: usize,
    /// The checksum of everything read from `input` so far.
    crc: u32,
}

impl Window<'_> {
    fn left(&self) -> u64 {
        self.input.limit() + (self.bytes.len() - self.used) as u64
    }

    /// Reads from the input until the window holds at least `count` undecoded bytes.
    #[cold]
    fn fill(&mut self, count: usize) -> postcard::Result<()> {
        if count as u64 > self.left() {
            return Err(Error::DeserializeUnexpectedEnd);
        }
        self.bytes.drain(..std::mem::take(&mut self.used));
        let kept = self.bytes.len();
        let wanted = WINDOW_BYTES.max((count - kept) as u64);
        // We can ignore an I/O error here, because it shows up as missing bytes, either below or in a later
        // call.
        _ = Read::take(&mut self.input, wanted).read_to_end(&mut self.bytes);
        self.crc = crc32c::crc32c_append(self.crc, &self.bytes[kept..]);
        if self.bytes.len() < count { Err(Error::DeserializeUnexpectedEnd) } else { Ok(()) }
    }

    #[inline]
    fn take(&mut self, count: usize) -> postcard::Result<&[u8]> {
        if self.bytes.len() - self.used < count {
            self.fill(count)?;
        }
        self.used += count;
        Ok(&self.bytes[self.used - count..self.used])
    }
}

impl<'de, 'a: 'de> Flavor<'de> for &'de mut Window<'a> {
    type Remainder = ();
    type Source = ();

    #[inline]
    fn pop(&mut self) -> postcard::Result<u8> {
        self.take(1).map(|byte| byte[0])
    }

    /// Reports how many bytes remain, so that a corrupt length can't make a collection preallocate more items
    /// than that.
    fn size_hint(&self) -> Option<usize> {
        usize::try_from(self.left()).ok()
    }

    /// Borrowing from the input isn't supported, because the window's buffer is reused.
    fn try_take_n(&mut self, _: usize) -> postcard::Result<&'de [u8]> {
        Err(Error::WontImplement)
    }

    #[inline]
    fn try_take_n_temp<'t>(&'t mut self, count: usize) -> postcard::Result<&'t [u8]>
    where
        'de: 't,
    {
        self.take(count)
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    type State = Vec<(String, Bytes, f64)>;

    fn read(bytes: &[u8]) -> Result<State, &'static str> {
        read_in_pieces(&mut &bytes[..], bytes.len() as u64)
    }

    #[test]
    fn values_may_cross_windows_and_exceed_them() {
        let sizes = [0, 1, 65_530, 7, 200_000, 65_536, 3];
        let state = State::from(sizes.map(|size| ("é".repeat(size / 3), vec![size as u8; size].into(), 0.5)));
        let bytes = postcard::to_allocvec(&state).expect("it encodes");
        assert_eq!(read(&bytes), Ok(state));
        assert_eq!(read(&bytes[..bytes.len() - 1]), Err(UNDECODABLE));
        assert_eq!(read(&[&bytes[..], &[0]].concat()), Err(UNDECODABLE));
    }

    #[test]
    fn bytes_that_no_replica_writes_are_refused() {
        assert_eq!(read(&[0]), Ok(Vec::new()));
        assert_eq!(read(&[0x80, 0]), Err(NOT_AS_WRITTEN));
        assert_eq!(read(&[1, 0xff, 0xff, 0xff, 0xff, 0x7f]), Err(UNDECODABLE));
    }
}

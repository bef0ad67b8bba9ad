//! The encoding of states in snapshots (M4). A snapshot is a sequence of *parts*, each with a length, a name
//! and a version.
//!
//! Because the length comes first, each part is encoded twice: once to count its bytes, and once to write
//! them. This avoids keeping an encoded copy of a large postcard state in memory.

use std::io::{self, BufWriter, Write};

use atomix_protocol::codec;
use bytes::Bytes;
use postcard::ser_flavors::Flavor;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::resource::{CodecOf, Resource};
use crate::encoding::compact::{self, Bounds};
use crate::encoding::{self, EncodingError, stack};

pub(super) const UNDECODABLE: &str = "can't be decoded";
pub(super) const NOT_AS_WRITTEN: &str = "is not in its canonical encoding";

/// Writes a part: its length, its name and version, and its body. `body` is called twice, and must write the
/// same bytes both times.
pub(crate) fn write_part(
    out: &mut dyn Write,
    name: &str,
    version: u16,
    body: &dyn Fn(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let header = codec::to_bytes(&(name, version));
    let mut length = Counter(header.len() as u64);
    body(&mut length)?;
    out.write_all(&length.0.to_le_bytes())?;
    out.write_all(&header)?;
    body(out)
}

/// Writes a value as postcard.
pub(crate) fn write_value<T: Serialize + ?Sized>(value: &T, out: &mut dyn Write) -> io::Result<()> {
    let mut sink = Sink { out: BufWriter::new(out), failed: None };
    match postcard::serialize_with_flavor(value, &mut sink) {
        Ok(()) => sink.out.flush(),
        Err(error) => Err(sink.failed.unwrap_or_else(|| io::Error::other(error.to_string()))),
    }
}

/// Decodes a postcard value that takes up all of `bytes`. Fails unless the value encodes back to exactly the
/// same bytes, which rejects input that no server would have written.
pub(crate) fn read_exact<T: Serialize + DeserializeOwned>(bytes: &Bytes) -> Result<T, &'static str> {
    let value: T = compact::decode(bytes, Bounds::STORED).map_err(|_| UNDECODABLE)?;
    let mut rest = Comparison(bytes);
    match write_value(&value, &mut rest) {
        Ok(()) if rest.0.is_empty() => Ok(value),
        _ => Err(NOT_AS_WRITTEN),
    }
}

/// Writes a resource's state to `out`, which can accept at most `room` bytes.
///
/// A self-describing state is encoded in memory first, so its encoder needs `room` in order to fail early.
pub(crate) fn write_state<R: Resource>(state: &R, out: &mut dyn Write, room: usize) -> io::Result<()> {
    if CodecOf::<R>::IS_POSTCARD {
        write_value(state, out)
    } else {
        out.write_all(&encoding::encode_state_within(state, room).map_err(io::Error::other)?)
    }
}

/// Decodes a resource's state. In the self-describing encoding, fields that have a default may be missing,
/// but decoding fails if it would drop any stored data.
pub(crate) fn read_state<R: Resource>(bytes: &Bytes) -> Result<R, EncodingError> {
    if CodecOf::<R>::IS_POSTCARD {
        read_exact(bytes).map_err(EncodingError::new)
    } else {
        encoding::decode_all(bytes)
    }
}

/// Counts the bytes that are written.
struct Counter(u64);

impl Write for Counter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Compares the written bytes with the expected ones, and fails at the first difference.
struct Comparison<'a>(&'a [u8]);

impl Write for Comparison<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self.0.strip_prefix(bytes).ok_or(io::ErrorKind::InvalidData)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Passes bytes from postcard to a writer. Postcard's error type can't hold an I/O error, so the error is
/// stored here.
struct Sink<'a> {
    out: BufWriter<&'a mut dyn Write>,
    failed: Option<io::Error>,
}

impl Flavor for &mut Sink<'_> {
    type Output = ();

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.try_extend(&[byte])
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        // Every level of a recursive value writes at least one byte, so this checks the stack at each level.
        let written = if stack::is_nearly_full() {
            Err(io::Error::other("the value is nested too deeply to fit on the stack"))
        } else {
            self.out.write_all(bytes)
        };
        written.map_err(|error| {
            self.failed = Some(error);
            postcard::Error::SerializeBufferFull
        })
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(name: &str, version: u16, body: &[u8]) -> Bytes {
        let mut out = Vec::new();
        write_part(&mut out, name, version, &|out| out.write_all(body)).unwrap();
        Bytes::from(out)
    }

    #[test]
    fn golden_bytes_of_a_part() {
        let bytes = part("ab", 3, &[7, 8, 9]);
        assert_eq!(bytes[..], [7, 0, 0, 0, 0, 0, 0, 0, 2, b'a', b'b', 3, 7, 8, 9]);
    }

    #[test]
    fn a_value_is_read_only_in_the_form_in_which_it_is_written() {
        assert_eq!(read_exact::<u64>(&Bytes::from_static(&[5])), Ok(5));
        assert!(
            read_exact::<u64>(&Bytes::from_static(&[0x85, 0x00])).is_err(),
            "a longer form of the same number"
        );
        assert!(read_exact::<u64>(&Bytes::from_static(&[5, 0])).is_err(), "left-over bytes");
        assert!(read_exact::<u64>(&Bytes::new()).is_err());
    }

    #[test]
    fn a_failing_writer_is_reported() {
        let error = write_value(&[0u8; 100][..], &mut Comparison(&[1])).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}

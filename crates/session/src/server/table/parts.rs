//! Reads and writes the parts of a [snapshot](super::snapshot).

use std::io::{self, Read, Take, Write};

use bytes::Bytes;

use crate::server::state_machine::RestoreError;

pub(super) const TRAILER_BYTES: u64 = 8;

pub(super) fn begin_part(out: &mut dyn Write, (name, version): (&str, u16), length: u64) -> io::Result<()> {
    out.write_all(&[u8::try_from(name.len()).expect("names of parts are short")])?;
    out.write_all(name.as_bytes())?;
    out.write_all(&version.to_le_bytes())?;
    out.write_all(&length.to_le_bytes())
}

/// Writes a part unless it is empty. Omitting an empty part keeps the snapshot readable for servers that
/// don't know that part.
pub(super) fn write_optional_part(out: &mut dyn Write, part: (&str, u16), bytes: &[u8]) -> io::Result<()> {
    if bytes.is_empty() {
        return Ok(());
    }
    begin_part(out, part, bytes.len() as u64)?;
    out.write_all(bytes)
}

pub(super) fn truncated() -> RestoreError {
    RestoreError("it is truncated".into())
}

pub(super) fn check_trailer(trailer: [u8; 8], length: u64) -> Result<(), RestoreError> {
    if u64::from_le_bytes(trailer) != length {
        return Err(RestoreError("the trailer does not match the length of the last part".into()));
    }
    Ok(())
}

/// A reader for the parts of a snapshot. It reads the header of each part in advance, so that the caller can
/// check which part comes next.
pub(super) struct Parts<'a> {
    input: &'a mut dyn Read,
    name: Vec<u8>,
    version: u16,
    length: u64,
}

impl<'a> Parts<'a> {
    pub(super) fn new(input: &'a mut dyn Read) -> Result<Self, RestoreError> {
        let mut parts = Parts { input, name: Vec::new(), version: 0, length: 0 };
        parts.read_header().map(|()| parts)
    }

    pub(super) fn is_next(&self, (name, version): (&str, u16)) -> bool {
        self.name == name.as_bytes() && self.version == version
    }

    /// Returns the length of the next part, or an error if that part doesn't have the given name and version.
    pub(super) fn length_of(&self, (name, version): (&str, u16)) -> Result<u64, RestoreError> {
        if self.name != name.as_bytes() {
            return Err(RestoreError(format!("part `{name}` is missing")));
        }
        if self.version != version {
            return Err(RestoreError(format!("part `{name}` has version {}, not {version}", self.version)));
        }
        Ok(self.length)
    }

    /// Reads the next part, which must have the given name and version. This can't be used for the last part,
    /// because it also reads the following header.
    pub(super) fn take(&mut self, part: (&str, u16)) -> Result<Bytes, RestoreError> {
        let bytes = self.read_bytes(self.length_of(part)?)?;
        self.read_header().map(|()| bytes.into())
    }

    pub(super) fn take_optional(&mut self, part: (&str, u16)) -> Result<Option<Bytes>, RestoreError> {
        (self.name == part.0.as_bytes()).then(|| self.take(part)).transpose()
    }

    fn read_header(&mut self) -> Result<(), RestoreError> {
        let [length] = read_number(self.input)?;
        self.name = self.read_bytes(length.into())?;
        self.version = u16::from_le_bytes(read_number(self.input)?);
        self.length = u64::from_le_bytes(read_number(self.input)?);
        Ok(())
    }

    /// Reads `length` bytes. The length isn't trusted, so the buffer only grows as data actually arrives.
    fn read_bytes(&mut self, length: u64) -> Result<Vec<u8>, RestoreError> {
        let mut bytes = Vec::new();
        let read = Read::take(&mut *self.input, length).read_to_end(&mut bytes);
        if read.is_ok_and(|read| read as u64 == length) { Ok(bytes) } else { Err(truncated()) }
    }
}

fn read_number<const N: usize>(input: &mut dyn Read) -> Result<[u8; N], RestoreError> {
    let mut number = [0; N];
    input.read_exact(&mut number).map(|()| number).map_err(|_| truncated())
}

/// A reader for the state machine's part, which comes last in a snapshot.
///
/// The reader only reports the end of the part after it has read the trailer. By then, the storage has
/// verified the whole snapshot.
pub(super) struct LastPart<'a> {
    /// The rest of the snapshot.
    input: Take<&'a mut dyn Read>,
    length: u64,
    /// The result of checking the trailer, once it has been read.
    end: Option<Result<(), RestoreError>>,
}

impl<'a> LastPart<'a> {
    pub(super) fn new(input: Take<&'a mut dyn Read>) -> Result<Self, RestoreError> {
        let length = input.limit().checked_sub(TRAILER_BYTES).ok_or_else(truncated)?;
        Ok(LastPart { input, length, end: None })
    }

    /// Skips any bytes that the state machine didn't read, and checks the trailer.
    pub(super) fn finish(mut self) -> Result<(), RestoreError> {
        _ = io::copy(&mut self, &mut io::sink());
        self.end.unwrap_or_else(|| Err(truncated()))
    }
}

impl Read for LastPart<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = self.input.limit().saturating_sub(TRAILER_BYTES);
        if left > 0 {
            return match Read::take(&mut self.input, left).read(buffer)? {
                0 if !buffer.is_empty() => Err(io::ErrorKind::UnexpectedEof.into()),
                read => Ok(read),
            };
        }
        let end = self.end.get_or_insert_with(|| check_trailer(read_number(&mut self.input)?, self.length));
        end.clone().map(|()| 0).map_err(|RestoreError(reason)| io::Error::other(reason))
    }
}

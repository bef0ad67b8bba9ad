//! Tokens: what the serializer writes and the deserializer reads. The two byte forms differ only in the bytes
//! of a token.

use std::borrow::Cow;

use super::error::EncodingError;

/// Maximum number of levels of lists and maps inside each other.
pub(super) const DEPTH: u32 = 128;

/// One scalar, or the beginning of a list or map.
#[derive(Debug)]
pub(super) enum Token<'a> {
    /// `None` or `()`, inside this number of `Some`.
    Null(u8),
    Bool(bool),
    Integer(Integer),
    F32(f32),
    F64(f64),
    Text(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    /// A list of this length. `None` if an end mark follows its last element.
    List(Option<usize>),
    /// A map with this number of entries. `None` if an end mark follows its last entry.
    Map(Option<usize>),
}

/// An integer of any Rust type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Integer {
    /// Zero or more.
    Positive(u128),
    /// Less than zero.
    Negative(i128),
}

impl From<u128> for Integer {
    fn from(value: u128) -> Self {
        Integer::Positive(value)
    }
}

impl From<i128> for Integer {
    fn from(value: i128) -> Self {
        u128::try_from(value).map_or(Integer::Negative(value), Integer::Positive)
    }
}

/// A list or map that is being written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Group {
    pub(super) is_map: bool,
    /// Position of its first byte.
    pub(super) start: usize,
    /// Length that its type announced.
    pub(super) announced: Option<usize>,
}

/// How a byte form writes.
pub(super) trait Write {
    /// Whether the form is for keys. Equal keys have equal bytes, and bytes sort as the keys do.
    const IS_KEY: bool;

    /// Writes a scalar.
    fn scalar(out: &mut Vec<u8>, token: Token<'_>) -> Result<(), EncodingError>;

    /// Begins a list or map.
    fn begin(out: &mut Vec<u8>, is_map: bool, announced: Option<usize>) -> Group;

    /// Ends a list or map that has got this number of elements or entries.
    fn end(out: &mut Vec<u8>, group: Group, length: usize);
}

/// How a byte form is read.
pub(super) trait Read {
    /// Reads the next token.
    fn token<'d>(input: &mut Input<'d>) -> Result<Token<'d>, EncodingError>;
}

/// Bytes that are still to be read.
#[derive(Debug)]
pub(super) struct Input<'d>(pub(super) &'d [u8]);

impl<'d> Input<'d> {
    pub(super) fn take(&mut self, length: usize) -> Result<&'d [u8], EncodingError> {
        let (taken, rest) =
            self.0.split_at_checked(length).ok_or_else(|| EncodingError::new("the bytes end too early"))?;
        self.0 = rest;
        Ok(taken)
    }

    pub(super) fn byte(&mut self) -> Result<u8, EncodingError> {
        self.take(1).map(|byte| byte[0])
    }

    /// Reads a big-endian number of this many bytes, at most 8.
    pub(super) fn number(&mut self, bytes: usize) -> Result<u64, EncodingError> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Reads a big-endian number of this many bytes, at most 16.
    pub(super) fn long_number(&mut self, bytes: usize) -> Result<u128, EncodingError> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | u128::from(*byte)))
    }

    /// Takes the end mark of a list or map, if it is there.
    pub(super) fn take_end(&mut self) -> bool {
        let rest = self.0.strip_prefix(&[END]);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }
}

/// Ends text, lists and maps in the form for keys.
pub(super) const END: u8 = 0;

/// Text from bytes.
pub(super) fn text(bytes: Cow<'_, [u8]>) -> Result<Cow<'_, str>, EncodingError> {
    let not_utf8 = |_| EncodingError::new("text is not UTF-8");
    Ok(match bytes {
        Cow::Borrowed(bytes) => Cow::Borrowed(std::str::from_utf8(bytes).map_err(not_utf8)?),
        Cow::Owned(bytes) => {
            Cow::Owned(String::from_utf8(bytes).map_err(|error| not_utf8(error.utf8_error()))?)
        }
    })
}

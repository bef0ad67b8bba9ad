//! Tokens are the units that the serializer writes and the deserializer reads. The key format and the value
//! format share that code, and each defines how a token is represented as bytes.

use std::borrow::Cow;

use super::error::EncodingError;

/// The maximum nesting depth of lists and maps.
pub(super) const DEPTH: u32 = 128;

/// A scalar, or the start of a list or map.
#[derive(Debug)]
pub(super) enum Token<'a> {
    /// `None` or `()`. The number says how many `Some`s wrap it.
    Null(u8),
    Bool(bool),
    Integer(Integer),
    F32(f32),
    F64(f64),
    Text(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    /// The start of a list with this many elements. The length is `None` if the list has an end marker
    /// instead.
    List(Option<usize>),
    /// The start of a map with this many entries. The length is `None` if the map has an end marker instead.
    Map(Option<usize>),
}

/// An integer of any Rust type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Integer {
    /// Zero or greater.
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
    /// The offset of the group's first byte in the output.
    pub(super) start: usize,
    /// The length that the `Serialize` implementation declared in advance, if any.
    pub(super) announced: Option<usize>,
}

/// Defines how a format writes tokens.
pub(super) trait Write {
    /// Whether this is the key format, in which equal keys must have equal bytes, and the bytes must sort
    /// like the keys.
    const IS_KEY: bool;

    fn scalar(out: &mut Vec<u8>, token: Token<'_>) -> Result<(), EncodingError>;

    /// Starts a list or map.
    fn begin(out: &mut Vec<u8>, is_map: bool, announced: Option<usize>) -> Group;

    /// Finishes a list or map. `length` is the number of elements or entries that were actually written.
    fn end(out: &mut Vec<u8>, group: Group, length: usize);
}

/// Defines how a format reads tokens.
pub(super) trait Read {
    /// Reads the next token.
    fn token<'d>(input: &mut Input<'d>) -> Result<Token<'d>, EncodingError>;
}

/// The input that hasn't been read yet.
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

    /// Reads a big-endian number that is `bytes` bytes long, up to 8.
    pub(super) fn number(&mut self, bytes: usize) -> Result<u64, EncodingError> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Reads a big-endian number that is `bytes` bytes long, up to 16.
    pub(super) fn long_number(&mut self, bytes: usize) -> Result<u128, EncodingError> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | u128::from(*byte)))
    }

    /// Consumes the end marker of a list or map if it comes next, and returns whether it did.
    pub(super) fn take_end(&mut self) -> bool {
        let rest = self.0.strip_prefix(&[END]);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }
}

/// The end marker of strings, lists and maps in the key format.
pub(super) const END: u8 = 0;

/// Converts bytes to a string, and fails if they aren't valid UTF-8.
pub(super) fn text(bytes: Cow<'_, [u8]>) -> Result<Cow<'_, str>, EncodingError> {
    let not_utf8 = |_| EncodingError::new("text is not UTF-8");
    Ok(match bytes {
        Cow::Borrowed(bytes) => Cow::Borrowed(std::str::from_utf8(bytes).map_err(not_utf8)?),
        Cow::Owned(bytes) => {
            Cow::Owned(String::from_utf8(bytes).map_err(|error| not_utf8(error.utf8_error()))?)
        }
    })
}

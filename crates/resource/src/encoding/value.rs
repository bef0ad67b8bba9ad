//! The value format, which is MessagePack with every integer and length in its shortest form.
//!
//! We add three extension types:
//!
//! - Type 1 is `None` or `()` wrapped in `Some`. Its single byte is the number of `Some` wrappers.
//! - Type 2 is a positive integer that doesn't fit in a `u64`, stored in 16 bytes.
//! - Type 3 is a negative integer that doesn't fit in an `i64`, stored in 16 bytes.

use std::borrow::Cow;

use super::error::EncodingError;
use super::token::{Group, Input, Integer, Read, Token, Write, text};

/// Selects the value format for the serializer and deserializer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Value;

/// MessagePack's type codes. Where a type has a range of codes, the constant is the first one.
mod code {
    pub(super) const SHORT_MAP: u8 = 0x80;
    pub(super) const SHORT_LIST: u8 = 0x90;
    pub(super) const SHORT_TEXT: u8 = 0xa0;
    pub(super) const NULL: u8 = 0xc0;
    pub(super) const FALSE: u8 = 0xc2;
    pub(super) const TRUE: u8 = 0xc3;
    /// A byte string. Codes `0xc4` to `0xc6` are followed by a 1-, 2- or 4-byte length, respectively.
    pub(super) const BYTES: u8 = 0xc4;
    pub(super) const F32: u8 = 0xca;
    pub(super) const F64: u8 = 0xcb;
    /// An unsigned integer. Codes `0xcc` to `0xcf` are followed by 1, 2, 4 or 8 bytes, respectively.
    pub(super) const UNSIGNED: u8 = 0xcc;
    /// A signed integer. Codes `0xd0` to `0xd3` are followed by 1, 2, 4 or 8 bytes, respectively.
    pub(super) const SIGNED: u8 = 0xd0;
    pub(super) const EXTENSION_1: u8 = 0xd4;
    pub(super) const EXTENSION_16: u8 = 0xd8;
    /// A string. Codes `0xd9` to `0xdb` are followed by a 1-, 2- or 4-byte length, respectively.
    pub(super) const TEXT: u8 = 0xd9;
    /// A list. Code `0xdc` is followed by a 2-byte length, and `0xdd` by a 4-byte length.
    pub(super) const LIST: u8 = 0xdc;
    /// A map. Code `0xde` is followed by a 2-byte length, and `0xdf` by a 4-byte length.
    pub(super) const MAP: u8 = 0xde;
}

const NULL_INSIDE_SOME: u8 = 1;
const POSITIVE: u8 = 2;
const NEGATIVE: u8 = 3;

impl Value {
    /// Returns whether the bytes start with a list or a map.
    pub(super) fn starts_with_group(bytes: &[u8]) -> bool {
        matches!(bytes.first(), Some(&(code::SHORT_MAP..code::SHORT_TEXT | code::LIST..=0xdf)))
    }
}

impl Write for Value {
    const IS_KEY: bool = false;

    #[inline]
    fn scalar(out: &mut Vec<u8>, token: Token<'_>) -> Result<(), EncodingError> {
        match token {
            Token::Null(0) => out.push(code::NULL),
            Token::Null(somes) => out.extend([code::EXTENSION_1, NULL_INSIDE_SOME, somes]),
            Token::Bool(value) => out.push(if value { code::TRUE } else { code::FALSE }),
            Token::Integer(Integer::Positive(value)) => positive(out, value),
            Token::Integer(Integer::Negative(value)) => negative(out, value),
            Token::F32(value) => {
                out.push(code::F32);
                out.extend(value.to_be_bytes());
            }
            Token::F64(value) => {
                out.push(code::F64);
                out.extend(value.to_be_bytes());
            }
            Token::Text(text) => {
                match u8::try_from(text.len()) {
                    Ok(length @ 0..32) => out.push(code::SHORT_TEXT | length),
                    _ => long_head(out, code::TEXT, text.len())?,
                }
                out.extend_from_slice(text.as_bytes());
            }
            Token::Bytes(bytes) => {
                long_head(out, code::BYTES, bytes.len())?;
                out.extend_from_slice(&bytes);
            }
            Token::List(_) | Token::Map(_) => {
                unreachable!("a list or map should be opened before it is closed")
            }
        }
        Ok(())
    }

    fn begin(out: &mut Vec<u8>, is_map: bool, announced: Option<usize>) -> Group {
        let start = out.len();
        let (head, length) = group_head(is_map, announced.unwrap_or(0));
        out.extend_from_slice(&head[..length]);
        Group { is_map, start, announced }
    }

    fn end(out: &mut Vec<u8>, group: Group, length: usize) {
        if group.announced != Some(length) {
            let (_, old) = group_head(group.is_map, group.announced.unwrap_or(0));
            let (head, new) = group_head(group.is_map, length);
            out.splice(group.start..group.start + old, head[..new].iter().copied());
        }
    }
}

/// Writes the header of a string or byte string, using a length field of 1, 2 or 4 bytes.
fn long_head(out: &mut Vec<u8>, code: u8, length: usize) -> Result<(), EncodingError> {
    let [.., third, fourth] = length.to_be_bytes();
    match length {
        0..=0xff => out.extend([code, fourth]),
        0x100..=0xffff => out.extend([code + 1, third, fourth]),
        _ => {
            let length = u32::try_from(length).map_err(|_| EncodingError::new("it is longer than 4 GiB"))?;
            out.push(code + 2);
            out.extend(length.to_be_bytes());
        }
    }
    Ok(())
}

/// Returns the header of a list or map as a padded array, along with the number of bytes that are used.
fn group_head(is_map: bool, length: usize) -> ([u8; 5], usize) {
    let (short, long) = if is_map { (code::SHORT_MAP, code::MAP) } else { (code::SHORT_LIST, code::LIST) };
    // We assume that no value in memory has more than 4 billion elements. If a declared length is wrong,
    // `end` rewrites the header.
    let [first, second, third, fourth] = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
    match length {
        0..16 => ([short | fourth, 0, 0, 0, 0], 1),
        16..=0xffff => ([long, third, fourth, 0, 0], 3),
        _ => ([long + 1, first, second, third, fourth], 5),
    }
}

fn positive(out: &mut Vec<u8>, value: u128) {
    let Ok(short) = u64::try_from(value) else {
        out.extend([code::EXTENSION_16, POSITIVE]);
        return out.extend(value.to_be_bytes());
    };
    let bytes = short.to_be_bytes();
    match short {
        0..=0x7f => out.push(bytes[7]),
        0x80..=0xff => out.extend([code::UNSIGNED, bytes[7]]),
        0x100..=0xffff => out.extend([code::UNSIGNED + 1, bytes[6], bytes[7]]),
        0x1_0000..=0xffff_ffff => {
            out.push(code::UNSIGNED + 2);
            out.extend_from_slice(&bytes[4..]);
        }
        _ => {
            out.push(code::UNSIGNED + 3);
            out.extend(bytes);
        }
    }
}

fn negative(out: &mut Vec<u8>, value: i128) {
    let Ok(short) = i64::try_from(value) else {
        out.extend([code::EXTENSION_16, NEGATIVE]);
        return out.extend(value.to_be_bytes());
    };
    let bytes = short.to_be_bytes();
    match short {
        -32.. => out.push(bytes[7]),
        -0x80..-32 => out.extend([code::SIGNED, bytes[7]]),
        -0x8000..-0x80 => out.extend([code::SIGNED + 1, bytes[6], bytes[7]]),
        -0x8000_0000..-0x8000 => {
            out.push(code::SIGNED + 2);
            out.extend_from_slice(&bytes[4..]);
        }
        _ => {
            out.push(code::SIGNED + 3);
            out.extend(bytes);
        }
    }
}

impl Read for Value {
    #[inline]
    fn token<'d>(input: &mut Input<'d>) -> Result<Token<'d>, EncodingError> {
        let code = input.byte()?;
        Ok(match code {
            0..=0x7f => Token::Integer(Integer::Positive(code.into())),
            code::SHORT_MAP..=0x8f => Token::Map(Some((code & 0x0f).into())),
            code::SHORT_LIST..=0x9f => Token::List(Some((code & 0x0f).into())),
            code::SHORT_TEXT..=0xbf => text_of(input, (code & 0x1f).into())?,
            code::NULL => Token::Null(0),
            code::FALSE => Token::Bool(false),
            code::TRUE => Token::Bool(true),
            code::BYTES..=0xc6 => {
                let length = length(input, 1 << (code - code::BYTES))?;
                Token::Bytes(Cow::Borrowed(input.take(length)?))
            }
            code::F32 => Token::F32(f32::from_be_bytes(array(input)?)),
            code::F64 => Token::F64(f64::from_be_bytes(array(input)?)),
            code::UNSIGNED..=0xcf => {
                Token::Integer(Integer::Positive(input.number(1 << (code - code::UNSIGNED))?.into()))
            }
            code::SIGNED..=0xd3 => {
                let bytes = 1 << (code - code::SIGNED);
                // Sign-extend the number by shifting its top bit into the sign bit of an `i64` and back.
                let unused = 64 - 8 * bytes as u32;
                let value = (input.number(bytes)? << unused).cast_signed() >> unused;
                Token::Integer(i128::from(value).into())
            }
            code::EXTENSION_1 => match array(input)? {
                [NULL_INSIDE_SOME, somes] if somes > 0 => Token::Null(somes),
                [kind, _] => return Err(unknown_extension(kind)),
            },
            code::EXTENSION_16 => match input.byte()? {
                POSITIVE => Token::Integer(Integer::Positive(u128::from_be_bytes(array(input)?))),
                NEGATIVE => Token::Integer(i128::from_be_bytes(array(input)?).into()),
                kind => return Err(unknown_extension(kind)),
            },
            code::TEXT..=0xdb => {
                let length = length(input, 1 << (code - code::TEXT))?;
                text_of(input, length)?
            }
            code::LIST..=0xdd => Token::List(Some(length(input, 2 << (code - code::LIST))?)),
            code::MAP..=0xdf => Token::Map(Some(length(input, 2 << (code - code::MAP))?)),
            0xe0.. => Token::Integer(Integer::Negative(code.cast_signed().into())),
            _ => return Err(EncodingError::new(format!("unknown code {code:#04x}"))),
        })
    }
}

fn unknown_extension(kind: u8) -> EncodingError {
    EncodingError::new(format!("unknown extension type {kind}"))
}

fn text_of<'d>(input: &mut Input<'d>, length: usize) -> Result<Token<'d>, EncodingError> {
    text(Cow::Borrowed(input.take(length)?)).map(Token::Text)
}

fn length(input: &mut Input<'_>, bytes: usize) -> Result<usize, EncodingError> {
    usize::try_from(input.number(bytes)?).map_err(|_| EncodingError::new("a length is beyond all memory"))
}

fn array<const N: usize>(input: &mut Input<'_>) -> Result<[u8; N], EncodingError> {
    let mut array = [0; N];
    array.copy_from_slice(input.take(N)?);
    Ok(array)
}

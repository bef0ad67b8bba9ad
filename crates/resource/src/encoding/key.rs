//! The key format, in which the encoded bytes of two keys of the same type sort in the same order as the
//! keys.
//!
//! The first byte identifies the type. Numbers are big-endian, and negative numbers have their bits inverted,
//! so that greater numbers sort later. Strings, lists and maps end with a zero byte, so that a prefix sorts
//! before anything that extends it. A zero byte inside a string is escaped as `00 ff`.
//!
//! Equal integers have the same encoding regardless of their type, as do equal floats. For example, `5u8` and
//! `5i64` are the same key, and so are `0.0` and `-0.0`. Bytes are encoded as a list of numbers, so `[1, 2]`,
//! `vec![1u8, 2]` and the JSON `[1,2]` are also the same key.

use std::borrow::Cow;

use super::error::EncodingError;
use super::token::{END, Group, Input, Integer, Read, Token, Write, text};

/// Selects the key format for the serializer and deserializer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Key;

/// The type codes, one of which starts each token.
///
/// An integer's code also gives its sign and length. A positive integer of `n` bytes has the code
/// [`ZERO`](code::ZERO) plus `n`, and a negative one has `ZERO` minus `n`.
mod code {
    pub(super) const NULL: u8 = 0x01;
    pub(super) const NULL_INSIDE_SOME: u8 = 0x02;
    pub(super) const FALSE: u8 = 0x03;
    pub(super) const TRUE: u8 = 0x04;
    pub(super) const LEAST_INTEGER: u8 = ZERO - 16;
    pub(super) const ZERO: u8 = 0x20;
    pub(super) const GREATEST_INTEGER: u8 = ZERO + 16;
    pub(super) const FLOAT: u8 = 0x40;
    pub(super) const TEXT: u8 = 0x50;
    pub(super) const LIST: u8 = 0x60;
    pub(super) const MAP: u8 = 0x61;
}

/// Follows a zero byte inside a string, to distinguish that byte from the end marker.
const ESCAPED: u8 = 0xff;
/// The sign bit of an `f64`.
const SIGN: u64 = 1 << 63;

impl Write for Key {
    const IS_KEY: bool = true;

    #[inline]
    fn scalar(out: &mut Vec<u8>, token: Token<'_>) -> Result<(), EncodingError> {
        match token {
            Token::Null(0) => out.push(code::NULL),
            Token::Null(somes) => out.extend([code::NULL_INSIDE_SOME, somes]),
            Token::Bool(value) => out.push(if value { code::TRUE } else { code::FALSE }),
            Token::Integer(Integer::Positive(value)) => {
                let bytes = value.to_be_bytes();
                let first = value.leading_zeros() as usize / 8;
                out.push(code::GREATEST_INTEGER - first as u8);
                out.extend_from_slice(&bytes[first..]);
            }
            Token::Integer(Integer::Negative(value)) => {
                // Invert the magnitude, so that numbers closer to zero sort later.
                let magnitude = value.unsigned_abs();
                let bytes = (!magnitude).to_be_bytes();
                let first = magnitude.leading_zeros() as usize / 8;
                out.push(code::LEAST_INTEGER + first as u8);
                out.extend_from_slice(&bytes[first..]);
            }
            Token::F32(value) => float(out, value.into())?,
            Token::F64(value) => float(out, value)?,
            Token::Text(text) => {
                out.push(code::TEXT);
                if text.as_bytes().contains(&END) {
                    escape(out, text.as_bytes());
                } else {
                    out.extend_from_slice(text.as_bytes());
                }
                out.push(END);
            }
            Token::Bytes(bytes) => {
                out.push(code::LIST);
                for byte in bytes.iter() {
                    Key::scalar(out, Token::Integer(Integer::Positive((*byte).into())))?;
                }
                out.push(END);
            }
            Token::List(_) | Token::Map(_) => {
                unreachable!("a list or map should be opened before it is closed")
            }
        }
        Ok(())
    }

    fn begin(out: &mut Vec<u8>, is_map: bool, announced: Option<usize>) -> Group {
        let start = out.len();
        out.push(if is_map { code::MAP } else { code::LIST });
        Group { is_map, start, announced }
    }

    fn end(out: &mut Vec<u8>, _: Group, _: usize) {
        out.push(END);
    }
}

/// Writes a string that contains zero bytes, and marks each of them as part of the string.
fn escape(out: &mut Vec<u8>, text: &[u8]) {
    for part in text.split_inclusive(|byte| *byte == END) {
        out.extend_from_slice(part);
        if part.ends_with(&[END]) {
            out.push(ESCAPED);
        }
    }
}

fn float(out: &mut Vec<u8>, value: f64) -> Result<(), EncodingError> {
    if value.is_nan() {
        return Err(EncodingError::new("NaN can't be in a key: it is not equal to itself"));
    }
    // Adding 0.0 turns -0.0 into 0.0, so that both are the same key.
    let bits = (value + 0.0).to_bits();
    out.push(code::FLOAT);
    out.extend(if bits & SIGN == 0 { bits | SIGN } else { !bits }.to_be_bytes());
    Ok(())
}

impl Read for Key {
    fn token<'d>(input: &mut Input<'d>) -> Result<Token<'d>, EncodingError> {
        let code = input.byte()?;
        Ok(match code {
            code::NULL => Token::Null(0),
            code::NULL_INSIDE_SOME => match input.byte()? {
                0 => return Err(EncodingError::new("`None` inside no `Some`")),
                somes => Token::Null(somes),
            },
            code::FALSE => Token::Bool(false),
            code::TRUE => Token::Bool(true),
            code::ZERO..=code::GREATEST_INTEGER => {
                Token::Integer(Integer::Positive(input.long_number((code - code::ZERO).into())?))
            }
            code::LEAST_INTEGER..code::ZERO => {
                let bytes = code::ZERO - code;
                let unused = 128 - 8 * u32::from(bytes);
                let magnitude = !input.long_number(bytes.into())? << unused >> unused;
                let value = 0i128.checked_sub_unsigned(magnitude);
                Token::Integer(
                    value.ok_or_else(|| EncodingError::new("an integer has more than 128 bits"))?.into(),
                )
            }
            code::FLOAT => {
                let bits = input.number(8)?;
                Token::F64(f64::from_bits(if bits & SIGN == 0 { !bits } else { bits & !SIGN }))
            }
            code::TEXT => Token::Text(text(unescaped(input)?)?),
            code::LIST => Token::List(None),
            code::MAP => Token::Map(None),
            _ => return Err(EncodingError::new(format!("unknown code {code:#04x}"))),
        })
    }
}

/// Reads a string's bytes up to its end marker, and unescapes any zero bytes.
fn unescaped<'d>(input: &mut Input<'d>) -> Result<Cow<'d, [u8]>, EncodingError> {
    let mut text = Cow::Borrowed(&[][..]);
    loop {
        let length = input.0.iter().position(|byte| *byte == END);
        let length = length.ok_or_else(|| EncodingError::new("text has no end"))?;
        let part = input.take(length)?;
        if text.is_empty() {
            text = Cow::Borrowed(part);
        } else {
            text.to_mut().extend_from_slice(part);
        }
        input.byte()?;
        match input.0.strip_prefix(&[ESCAPED]) {
            None => return Ok(text),
            Some(rest) => {
                input.0 = rest;
                text.to_mut().push(END);
            }
        }
    }
}

//! Converts keys and values to and from the JSON of an export.
//!
//! An export uses [tagged JSON](atomix_http::json::tags), and falls back to the stored bytes where even that
//! wouldn't reproduce them.

use atomix::resource::Bytes;
use atomix::resource::encoding::{self, Any, EncodingError};
use atomix_http::json::tags::{base64, tagged, with_tags, without_tags};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

/// The largest integer that a 64-bit float can distinguish from all others (JavaScript's `MAX_SAFE_INTEGER`).
pub(super) const EXACT_INTEGER: u128 = atomix_http::json::MAX_EXACT as u128;
/// Data that is nested more deeply than this is written as `$encoded`. Each tagged map takes three levels of
/// JSON, and parsers allow about 128.
const MAX_DEPTH: usize = 32;
const ENCODED: &str = "$encoded";

/// Selects the encoding to use, since keys and values are encoded differently.
#[derive(Clone, Copy)]
pub(super) enum Form {
    Key,
    Value,
}

impl Form {
    fn encode(self, data: &Any) -> Result<Bytes, EncodingError> {
        match self {
            Form::Key => encoding::encode_key(data),
            Form::Value => encoding::encode_value(data),
        }
    }

    /// Converts stored bytes to JSON that [`Form::read`] turns back into exactly the same bytes.
    pub(super) fn written(self, bytes: &[u8]) -> Any {
        let decoded = match self {
            Form::Key => encoding::decode_key(bytes),
            Form::Value => encoding::decode_value(bytes),
        };
        let json = decoded.ok().and_then(|data| with_tags(data, MAX_DEPTH));
        let is_exact = |json: &Any| self.read(json.clone()).is_ok_and(|read| read == bytes);
        json.filter(is_exact).unwrap_or_else(|| encoded(bytes))
    }

    /// Converts JSON from an export to the bytes that the cluster stores.
    pub(super) fn read(self, json: Any) -> Result<Bytes, String> {
        if let Some(bytes) = read_encoded(&json) {
            return bytes;
        }
        self.encode(&without_tags(json)?).map_err(|error| error.to_string())
    }
}

/// Wraps bytes in the `$encoded` tag without interpreting them.
pub(super) fn encoded(bytes: &[u8]) -> Any {
    tagged(ENCODED, Any::Text(BASE64_STANDARD.encode(bytes)))
}

/// Reads the output of [`encoded`]. Returns `None` for any other JSON.
pub(super) fn read_encoded(json: &Any) -> Option<Result<Bytes, String>> {
    let Any::Map(entries) = json else { return None };
    let [(Any::Text(tag), content)] = &entries[..] else { return None };
    (tag == ENCODED).then(|| base64(content).ok_or_else(|| format!("`{ENCODED}` needs a Base64 string")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_type_has_one_form_that_gives_its_bytes_back() {
        let text = |text: &str| Any::Text(text.into());
        let deep = (0..100).fold(Any::Null, |inner, _| Any::List(vec![inner]));
        for (data, json) in [
            (Any::List(vec![Any::Null, Any::Negative(-7), Any::F64(0.1), text("7")]), r#"[null,-7,0.1,"7"]"#),
            (Any::Unsigned(1 << 53), r#"{"$int":"9007199254740992"}"#),
            (Any::Negative(i128::MIN), r#"{"$int":"-170141183460469231731687303715884105728"}"#),
            (Any::F32(0.1), r#"{"$f32":"0.1"}"#),
            (Any::F64(-0.0), r#"{"$f64":"-0.0"}"#),
            (Any::F64(f64::NAN), r#"{"$f64":"NaN"}"#),
            (Any::F64(-f64::NAN), r#"{"$encoded":"y//4AAAAAAAA"}"#),
            (Any::Bytes(vec![255, 0].into()), r#"{"$bytes":"/wA="}"#),
            (Any::Some(Box::new(Any::Null)), r#"{"$some":null}"#),
            (Any::Map(vec![(text("z"), Any::Null), (text("$a"), Any::Null)]), r#"{"z":null,"$a":null}"#),
            (Any::Map(vec![(text("$bytes"), text(""))]), r#"{"$map":[["$bytes",""]]}"#),
            (Any::Map(vec![(Any::Unsigned(1), Any::Bool(true))]), r#"{"$map":[[1,true]]}"#),
            (Any::Map(vec![(text("10"), Any::Null), (text("9"), Any::Null)]), r#"{"$map":[["10",null],"#),
            (deep, r#"{"$encoded":"kZGR"#),
        ] {
            let bytes = encoding::encode_value(&data).unwrap();
            let written = serde_json::to_string(&Form::Value.written(&bytes)).unwrap();
            assert!(written.starts_with(json), "{written}");
            assert_eq!(Form::Value.read(serde_json::from_str(&written).unwrap()), Ok(bytes));
        }
    }
}

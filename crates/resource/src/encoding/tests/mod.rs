//! Tests of the key and value encodings, covering round trips, type changes, limits and golden bytes.

#![expect(clippy::disallowed_types, reason = "programs have hash maps in their keys and values")]

mod bytes;
mod changes;
mod generated_updates;
mod keys;
mod limits;
mod secrets;
mod unknown_fields;
mod values;

use std::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{
    Any, decode_key, decode_value, encode_key, encode_readable_key, encode_readable_value, encode_value,
};

/// In both forms, a value comes back equal; it also does after a tool has read and written it.
#[track_caller]
fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
    let bytes = encode_readable_value::<T, T>(&value).unwrap();
    assert_eq!(decode_value::<T>(&bytes).as_ref(), Ok(&value));
    let any: Any = decode_value(&bytes).unwrap();
    assert_eq!(encode_value(&any).unwrap(), bytes, "{any:?}");

    let key = encode_readable_key::<T, T>(&value).unwrap();
    assert_eq!(decode_key::<T>(&key).as_ref(), Ok(&value));
    let any: Any = decode_key(&key).unwrap();
    assert_eq!(encode_key(&any).unwrap(), key, "{any:?}");
}

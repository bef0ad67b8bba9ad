//! Serde support for [`OrdMap`], for use as `#[serde(with = "atomix_resource::ordered")]`.
//!
//! You should keep any part of a resource's state that can grow large in an [`OrdMap`]. The map is cheap to
//! clone, so taking a snapshot doesn't delay writes.
//!
//! Deserialization fails unless the keys are in ascending order. It allocates memory only for the entries
//! that are actually present, even if corrupt input claims a larger length.

use std::fmt;
use std::marker::PhantomData;

use imbl::OrdMap;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Serializes a map, with its entries in ascending order of their keys.
///
/// # Errors
/// Fails if the serializer fails.
pub fn serialize<K, V, S>(map: &OrdMap<K, V>, serializer: S) -> Result<S::Ok, S::Error>
where
    K: Ord + Serialize,
    V: Serialize,
    S: Serializer,
{
    serializer.collect_map(map.iter())
}

/// Deserializes a map that [`serialize`] wrote.
///
/// # Errors
/// Fails if the keys aren't in strictly ascending order, or if the deserializer fails.
pub fn deserialize<'de, K, V, D>(deserializer: D) -> Result<OrdMap<K, V>, D::Error>
where
    K: Ord + Clone + Deserialize<'de>,
    V: Clone + Deserialize<'de>,
    D: Deserializer<'de>,
{
    deserializer.deserialize_map(Ascending(PhantomData))
}

struct Ascending<K, V>(PhantomData<(K, V)>);

impl<'de, K, V> Visitor<'de> for Ascending<K, V>
where
    K: Ord + Clone + Deserialize<'de>,
    V: Clone + Deserialize<'de>,
{
    type Value = OrdMap<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map with ascending keys")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut map = OrdMap::new();
        while let Some((key, value)) = entries.next_entry()? {
            if map.get_max().is_some_and(|(last, _)| *last >= key) {
                return Err(A::Error::custom("keys do not ascend"));
            }
            map.insert(key, value);
        }
        Ok(map)
    }
}

/// Wraps an `OrdMap` so that it is serialized and deserialized by this module.
#[derive(Serialize, Deserialize)]
pub(crate) struct Ordered<K: Ord + Clone, V: Clone>(
    #[serde(with = "self", bound(serialize = "K: Serialize, V: Serialize"))]
    #[serde(bound(deserialize = "K: Deserialize<'de>, V: Deserialize<'de>"))]
    pub(crate) OrdMap<K, V>,
);

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct State(#[serde(with = "super")] OrdMap<u8, u8>);

    #[test]
    fn a_map_reads_back_equal() {
        let state = State([(3, 4), (1, 2)].into_iter().collect());
        let bytes = postcard::to_allocvec(&state).unwrap();
        assert_eq!(bytes, [2, 1, 2, 3, 4]);
        assert_eq!(postcard::from_bytes::<State>(&bytes).unwrap(), state);
    }

    #[test]
    fn unordered_keys_and_wrong_lengths_are_refused() {
        for (bytes, why) in [
            (&[2, 3, 4, 1, 2][..], "keys descend"),
            (&[2, 1, 2, 1, 2], "a duplicate key"),
            (&[2, 1, 2], "fewer entries than the length claims"),
            (
                &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01, 1, 2],
                "a length larger than any memory",
            ),
        ] {
            assert!(postcard::from_bytes::<State>(bytes).is_err(), "{why}");
        }
    }
}

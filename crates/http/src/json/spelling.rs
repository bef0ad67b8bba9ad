//! Finds keys that were given with the wrong type. The number `7` and the string `"7"` are different keys,
//! but they look the same in a listing.

use atomix::resource::encoding::Any;
use atomix::resource::text::brief;
use atomix::{DistributedMap, DistributedMultiMap, DistributedSet, MapError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Data;

/// An entry that looks like a missing one but has a different type, such as `7` instead of `"7"`. Holds
/// either one key or member, or a multimap's key and value.
///
/// The search functions return `None` on errors, because failing to find a hint shouldn't fail a command.
#[derive(Debug)]
pub struct Lookalike(pub Vec<Any>);

impl Lookalike {
    /// Checks whether the map is missing `key` but contains the same key with a different type.
    pub async fn in_map<V>(map: &DistributedMap<Any, V>, key: &Any) -> Option<Self>
    where
        V: Serialize + DeserializeOwned,
    {
        Self::find(key, |key| map.contains_key(key)).await
    }

    /// Checks whether the set is missing `member` but contains the same member with a different type.
    pub async fn in_set(set: &DistributedSet<Any>, member: &Any) -> Option<Self> {
        Self::find(member, |member| set.contains(member)).await
    }

    /// Checks whether the multimap contains `key`, or the pair of `key` and `value`, only with different
    /// types than the given ones.
    pub async fn in_multimap(
        map: &DistributedMultiMap<Any, Any>,
        key: &Any,
        value: Option<&Any>,
    ) -> Option<Self> {
        let other_key = Self::find(key, |key| map.contains_key(key)).await;
        let Some(value) = value else { return other_key };
        let stored_key = other_key.as_ref().map_or(key, |other| &other.0[0]);
        match Self::find(value, |value| map.contains(stored_key, value)).await {
            Some(Lookalike(other_value)) => Some(Lookalike([vec![stored_key.clone()], other_value].concat())),
            None => other_key,
        }
    }

    /// Describes what was found, for example as `the number 7`.
    #[must_use]
    pub fn describe(&self) -> String {
        let describe = |item: &Any| match item {
            Any::Text(_) => format!("the text {}", brief(item)),
            Any::Unsigned(_) | Any::Negative(_) | Any::F64(_) => format!("the number {}", brief(item)),
            _ => format!("the JSON value {}", brief(item)),
        };
        Vec::from_iter(self.0.iter().map(describe)).join(" paired with ")
    }

    async fn find<F>(given: &Any, contains: impl Fn(&Any) -> F) -> Option<Self>
    where
        F: Future<Output = Result<bool, MapError>>,
    {
        let other = match given {
            Any::Text(text) => serde_json::from_str::<Data>(text).ok()?.0,
            json => Any::Text(json.to_string()),
        };
        let has_only_other = contains(&other).await.ok()? && !contains(given).await.ok()?;
        has_only_other.then(|| Lookalike(vec![other]))
    }
}

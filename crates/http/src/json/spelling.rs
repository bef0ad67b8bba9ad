//! Finds keys that were given with the wrong type. The number `7` and the string `"7"` are different keys,
//! but they look the same in a listing.

use atomix::resource::encoding::Any;
use atomix::resource::text::brief;
use atomix::{DistributedMap, DistributedMultiMap, DistributedSet, MapError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Data;

/// What a collection contains instead of a missing key. This is either one item, or a multimap's key and
/// value.
///
/// The search functions return `None` on errors, because failing to find a hint shouldn't fail a command.
#[derive(Debug)]
pub struct Lookalike(pub Vec<Any>);

impl Lookalike {
    /// Looks for a key that a map has only with another type.
    pub async fn in_map<V>(map: &DistributedMap<Any, V>, key: &Any) -> Option<Self>
    where
        V: Serialize + DeserializeOwned,
    {
        Self::find(key, |key| map.contains_key(key)).await
    }

    /// Looks for a member that a set has only with another type.
    pub async fn in_set(set: &DistributedSet<Any>, member: &Any) -> Option<Self> {
        Self::find(member, |member| set.contains(member)).await
    }

    /// Looks for a key, or a key and value, that a multimap has only with other types.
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

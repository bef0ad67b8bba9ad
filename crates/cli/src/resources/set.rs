//! `atomix set`, `atomix multimap`.

use atomix::collections::{DistributedMultiMap, DistributedSet, SetChange};
use atomix::resource::encoding::Any;
use atomix_http::json::Lookalike;

use crate::args::{KeyAt, MultiMap, ResourceQuery, Set, SetValue};
use crate::exit::{Result, ensure, print};
use crate::output::text::{change_line, name, shown};
use crate::resources::hints::{may_be_mistyped, warn_of_lookalike, with_lookalike};
use crate::resources::values::{reject_lookalike, typed};
use crate::resources::{lines, map};

type AnySet = DistributedSet<Any>;
type AnyMultiMap = DistributedMultiMap<Any, Any>;

/// Runs `atomix set`.
pub(crate) async fn run(args: Set) -> Result {
    match args {
        Set::Add { value: SetValue { at, value, json }, ttl } => {
            let value = typed(&value, json)?;
            let add = async |set: AnySet| {
                reject_lookalike(&at.path, &value, json, |value| set.contains(value)).await?;
                if may_be_mistyped(&value) {
                    warn_of_lookalike(&at.path, Lookalike::in_set(&set, &value).await, "--json");
                }
                Ok(ttl.map_or(set.clone(), |ttl| set.with_ttl(ttl)).add(&value).await?)
            };
            ensure(at.open(add).await?, format!("{} already has this value", at.path))
        }
        Set::Remove(value) => member(&value, async |set, value| Ok(set.remove(value).await?)).await,
        Set::Contains(value) => member(&value, async |set, value| Ok(set.contains(value).await?)).await,
        Set::List(ResourceQuery { at, json }) => {
            at.find(async |set: AnySet| {
                let mut values = set.range(..);
                let line = |value| name(&shown(&value, json));
                lines::print(async || Ok(values.next().await.transpose()?.map(line))).await
            })
            .await
        }
        Set::Watch { look: ResourceQuery { at, json }, current, sync, output } => {
            let line = |change| match change {
                SetChange::Current(value) => change_line("current", Some(&value), json, output.is_json()),
                SetChange::Added(value) => change_line("added", Some(&value), json, output.is_json()),
                SetChange::Removed(value) => change_line("removed", Some(&value), json, output.is_json()),
                SetChange::Cleared => change_line("cleared", None, json, output.is_json()),
            };
            if sync {
                let line =
                    |item| map::sync_line(item, line, |kind| change_line(kind, None, json, output.is_json()));
                let open = async |set: AnySet| Ok(set.watch().await?.syncing());
                return at.follow(map::SYNC, true, open, async |items| items.next().await.map(line)).await;
            }
            let open = async |set: AnySet| {
                let changes = set.watch().await?;
                Ok(if current { changes.current_first() } else { changes })
            };
            at.follow(map::WATCH, false, open, async |changes| changes.next().await.map(line)).await
        }
    }
}

/// Runs an operation that returns whether the set contained a value, and fails if it didn't.
async fn member(
    SetValue { at, value, json }: &SetValue,
    operation: impl AsyncFnOnce(&AnySet, &Any) -> Result<bool>,
) -> Result {
    let value = typed(value, *json)?;
    let run = async |set: AnySet| {
        let is_there = operation(&set, &value).await?;
        Ok((is_there, if is_there { None } else { Lookalike::in_set(&set, &value).await }))
    };
    let (is_there, other) = at.find(run).await?;
    ensure(is_there, with_lookalike(format!("{} has no such value", at.path), other))
}

/// Runs `atomix multimap`.
pub(crate) async fn run_multimap(args: MultiMap) -> Result {
    match args {
        MultiMap::Put { key: KeyAt { at, key, json, .. }, value, ttl } => {
            let key = typed(&key, json)?;
            let value = typed(&value, json)?;
            let put = async |map: AnyMultiMap| {
                reject_lookalike(&at.path, &key, json, |key| map.contains_key(key)).await?;
                reject_lookalike(&at.path, &value, json, |value| map.contains(&key, value)).await?;
                if may_be_mistyped(&key) || may_be_mistyped(&value) {
                    let other = Lookalike::in_multimap(&map, &key, Some(&value)).await;
                    warn_of_lookalike(&at.path, other, "--json");
                }
                Ok(ttl.map_or(map.clone(), |ttl| map.with_ttl(ttl)).put(&key, &value).await?)
            };
            ensure(at.open(put).await?, format!("this key in {} already has this value", at.path))
        }
        MultiMap::Get(key) => values(&key, None, async |map, key| Ok(map.get(key).await?)).await,
        MultiMap::Remove { key, value } => {
            let value = value.map(|value| typed(&value, key.json)).transpose()?;
            let remove = async |map: &AnyMultiMap, key: &Any| match &value {
                None => Ok(map.remove_all(key).await?),
                Some(value) => Ok(Vec::from_iter(map.remove(key, value).await?.then(|| value.clone()))),
            };
            values(&key, value.as_ref(), remove).await
        }
        MultiMap::List(ResourceQuery { at, json }) => {
            at.find(async |map: AnyMultiMap| {
                let mut pairs = map.pairs();
                let line = |(key, value)| lines::pair(&shown(&key, json), &shown(&value, json), json);
                lines::print(async || Ok(pairs.next().await.transpose()?.map(line))).await
            })
            .await
        }
    }
}

/// Runs a multimap operation and prints the values that it returns, or fails if there are none. If the
/// operation looks for a specific value, pass it as `value`.
async fn values(
    KeyAt { at, key, json, output }: &KeyAt,
    value: Option<&Any>,
    operation: impl AsyncFnOnce(&AnyMultiMap, &Any) -> Result<Vec<Any>>,
) -> Result {
    let key = typed(key, *json)?;
    let prints_json = *json || output.is_json();
    let run = async |map: AnyMultiMap| {
        let values = operation(&map, &key).await?;
        values.iter().for_each(|value| print(lines::value(shown(value, prints_json))));
        let is_any = !values.is_empty();
        Ok((is_any, if is_any { None } else { Lookalike::in_multimap(&map, &key, value).await }))
    };
    let (is_any, other) = at.find(run).await?;
    ensure(is_any, with_lookalike(format!("{} has no such value", at.path), other))
}

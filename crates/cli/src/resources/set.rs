//! `atomix set`, `atomix multimap`.

use atomix::collections::{DistributedMultiMap, DistributedSet, SetChange};
use atomix::resource::encoding::Any;

use crate::args::{KeyAt, MultiMap, ResourceQuery, Set, SetValue};
use crate::exit::{Result, ensure, say};
use crate::output::text::{change_line, name, shown};
use crate::resources::map;
use crate::resources::values::{print_values, refuse_twin, typed};

type AnySet = DistributedSet<Any>;
type AnyMultiMap = DistributedMultiMap<Any, Any>;

/// Runs `atomix set`.
pub(crate) async fn run(args: Set) -> Result {
    match args {
        Set::Add { value: SetValue { at, value, json }, ttl } => {
            let value = typed(&value, json)?;
            let add = async |set: AnySet| {
                refuse_twin(&at.path, &value, json, |value| set.contains(value)).await?;
                Ok(ttl.map_or(set.clone(), |ttl| set.with_ttl(ttl)).add(&value).await?)
            };
            ensure(at.open(add).await?, format!("{} has this value already", at.path))
        }
        Set::Remove(SetValue { at, value, json }) => {
            let value = typed(&value, json)?;
            let is_removed = at.find(async |set: AnySet| Ok(set.remove(&value).await?)).await?;
            ensure(is_removed, format!("{} has no such value", at.path))
        }
        Set::Contains(SetValue { at, value, json }) => {
            let value = typed(&value, json)?;
            let is_there = at.find(async |set: AnySet| Ok(set.contains(&value).await?)).await?;
            ensure(is_there, format!("{} has no such value", at.path))
        }
        Set::List(ResourceQuery { at, json }) => {
            at.find(async |set: AnySet| {
                let mut values = set.range(..);
                while let Some(value) = values.next().await {
                    say!("{}", name(&shown(&value?, json)));
                }
                Ok(())
            })
            .await
        }
        Set::Watch { look: ResourceQuery { at, json }, current, output } => {
            let line = |change| match change {
                SetChange::Current(value) => change_line("current", Some(&value), json, output.is_json()),
                SetChange::Added(value) => change_line("added", Some(&value), json, output.is_json()),
                SetChange::Removed(value) => change_line("removed", Some(&value), json, output.is_json()),
                SetChange::Cleared => change_line("cleared", None, json, output.is_json()),
            };
            let open = async |set: AnySet| {
                let changes = set.watch().await?;
                Ok(if current { changes.current_first() } else { changes })
            };
            at.follow(map::WATCH, false, open, async |changes| changes.next().await.map(line)).await
        }
    }
}

/// Runs `atomix multimap`.
pub(crate) async fn run_multimap(args: MultiMap) -> Result {
    match args {
        MultiMap::Put { key: KeyAt { at, key, json, .. }, value, ttl } => {
            let key = typed(&key, json)?;
            let value = typed(&value, json)?;
            let put = async |map: AnyMultiMap| {
                refuse_twin(&at.path, &key, json, |key| map.contains_key(key)).await?;
                refuse_twin(&at.path, &value, json, |value| map.contains(&key, value)).await?;
                Ok(ttl.map_or(map.clone(), |ttl| map.with_ttl(ttl)).put(&key, &value).await?)
            };
            ensure(at.open(put).await?, format!("the key of {} has this value already", at.path))
        }
        MultiMap::Get(key) => values(&key, async |map, key| Ok(map.get(key).await?)).await,
        MultiMap::Remove { key, value } => {
            let value = value.map(|value| typed(&value, key.json)).transpose()?;
            let remove = async |map: &AnyMultiMap, key: &Any| match value {
                None => Ok(map.remove_all(key).await?),
                Some(value) => Ok(Vec::from_iter(map.remove(key, &value).await?.then_some(value))),
            };
            values(&key, remove).await
        }
        MultiMap::List(ResourceQuery { at, json }) => {
            at.find(async |map: AnyMultiMap| {
                let mut pairs = map.pairs();
                while let Some(pair) = pairs.next().await {
                    let (key, value) = pair?;
                    map::print_pair(&shown(&key, json), &shown(&value, json), json);
                }
                Ok(())
            })
            .await
        }
    }
}

/// Prints the values that an operation returns. Fails if there are none.
async fn values(
    KeyAt { at, key, json, output }: &KeyAt,
    operation: impl AsyncFnOnce(&AnyMultiMap, &Any) -> Result<Vec<Any>>,
) -> Result {
    let key = typed(key, *json)?;
    let prints_json = *json || output.is_json();
    let is_any = at.find(async |map| Ok(print_values(&operation(&map, &key).await?, prints_json))).await?;
    ensure(is_any, format!("{} has no such value", at.path))
}

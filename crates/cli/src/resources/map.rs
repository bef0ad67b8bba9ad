//! `atomix map`.

use atomix::collections::map::Prefix;
use atomix::resource::encoding::Any;
use atomix::{DistributedMap, MapChange, SyncItem};
use atomix_http::json::Lookalike;

use crate::args::{KeyAt, Map, ResourceQuery};
use crate::exit::{self, Result, ensure};
use crate::output::text::{excerpt, field, shown};
use crate::resources::hints::{may_be_mistyped, warn_of_lookalike, with_lookalike};
use crate::resources::lines;
use crate::resources::values::{print_values, raw, read, reject_lookalike, typed};

/// The phrases that `At::follow` uses in its messages when watching a map or set.
pub(crate) const WATCH: [&str; 2] = ["watching", "watch again with --current"];
pub(crate) const SYNC: [&str; 2] = ["watching", "watch again"];

type AnyMap = DistributedMap<Any, Any>;

/// Runs `atomix map`.
pub(crate) async fn run(args: Map) -> Result {
    match args {
        Map::Put { key: KeyAt { at, key, json, output }, value, file, ttl } => {
            let key = typed(&key, json)?;
            let value = read(value.as_deref(), file.as_deref(), json)?;
            let put = async |map: AnyMap| {
                reject_lookalike(&at.path, &key, json, |key| map.contains_key(key)).await?;
                if may_be_mistyped(&key) {
                    warn_of_lookalike(&at.path, Lookalike::in_map(&map, &key).await, "--json");
                }
                let map = ttl.map_or(map.clone(), |ttl| map.with_ttl(ttl));
                Ok(print_values(map.put(&key, &value).await?.as_slice(), json || output.is_json()))
            };
            at.open(put).await.map(drop)
        }
        Map::Get { key: KeyAt { at, key, json, output }, raw: is_raw } => {
            let typed = typed(&key, json)?;
            let get = async |map: AnyMap| Ok(or_lookalike(&map, &typed, map.get(&typed).await?).await);
            match at.find(get).await? {
                (Some(value), _) if is_raw => raw(&value).map(exit::write),
                (value, other) => {
                    let is_there = print_values(value.as_slice(), json || output.is_json());
                    ensure(is_there, absent(&at.path, &key, other))
                }
            }
        }
        Map::Remove(KeyAt { at, key, json, output }) => {
            let typed = typed(&key, json)?;
            let remove = async |map: AnyMap| {
                let (value, other) = or_lookalike(&map, &typed, map.remove(&typed).await?).await;
                Ok((print_values(value.as_slice(), json || output.is_json()), other))
            };
            let (is_removed, other) = at.find(remove).await?;
            ensure(is_removed, absent(&at.path, &key, other))
        }
        Map::List { look: ResourceQuery { at, json }, prefix } => {
            at.find(async |map: AnyMap| {
                let mut entries = prefix.map_or_else(|| map.range(..), |prefix| map.range(Prefix(&prefix)));
                let line = |(key, value)| lines::pair(&shown(&key, json), &shown(&value, json), json);
                lines::print(async || Ok(entries.next().await.transpose()?.map(line))).await
            })
            .await
        }
        Map::Watch { look, key, current, sync, json_key } => {
            let key = key.map(|key| typed(&key, json_key)).transpose()?;
            follow(&look, key, current, sync).await
        }
    }
}

/// Runs `atomix map watch`.
async fn follow(look: &ResourceQuery, key: Option<Any>, current: bool, sync: bool) -> Result {
    let (at, json) = (&look.at, look.json);
    let watch = async |map: AnyMap| match key {
        Some(key) => {
            warn_of_lookalike(&at.path, Lookalike::in_map(&map, &key).await, "--json-key");
            map.watch_key(&key).await
        }
        None => map.watch().await,
    };
    let line = |change| line(&change, json);
    if sync {
        let line = |item| sync_line(item, line, |kind| marker_line(kind, json));
        let open = async |map| Ok(watch(map).await?.syncing());
        return at.follow(SYNC, true, open, async |items| items.next().await.map(line)).await;
    }
    let open = async |map| {
        let changes = watch(map).await?;
        Ok(if current { changes.current_first() } else { changes })
    };
    at.follow(WATCH, false, open, async |changes| changes.next().await.map(line)).await
}

/// Formats an item of a watch with `--sync`. `marker` receives the type of a line that has no other fields.
pub(crate) fn sync_line<C>(
    item: SyncItem<C>,
    line: impl FnOnce(C) -> String,
    marker: impl FnOnce(&str) -> String,
) -> String {
    match item {
        SyncItem::Restart => marker("restart"),
        SyncItem::Change(change) => line(change),
        SyncItem::Synced => marker("synced"),
    }
}

/// Formats a line that has only a type. It has the same fields as a change, so that scripts can parse both.
fn marker_line(kind: &str, is_json: bool) -> String {
    if is_json {
        format!(r#"{{"kind":"{kind}","key":null,"old":null,"new":null,"version":null}}"#)
    } else {
        format!("{kind}\t\t\t\t")
    }
}

/// Returns `value` unchanged. If it is `None`, also returns any key in the map that differs from `key` only
/// in its type, such as `7` instead of `"7"`.
async fn or_lookalike(map: &AnyMap, key: &Any, value: Option<Any>) -> (Option<Any>, Option<Lookalike>) {
    let other = if value.is_none() { Lookalike::in_map(map, key).await } else { None };
    (value, other)
}

fn absent(path: &str, key: &str, other: Option<Lookalike>) -> String {
    with_lookalike(format!("{path} has no key `{}`", excerpt(key)), other)
}

/// Formats a change as one line of either JSON or tab-separated fields.
fn line(change: &MapChange<Any, Any>, is_json: bool) -> String {
    let (kind, key, old, new, version) = match change {
        MapChange::Current { key, entry } => ("current", Some(key), None, Some(&entry.value), entry.version),
        MapChange::Added { key, entry } => ("added", Some(key), None, Some(&entry.value), entry.version),
        MapChange::Updated { key, old, new } => {
            ("updated", Some(key), Some(&old.value), Some(&new.value), new.version)
        }
        MapChange::Removed { key, old, version } => {
            ("removed", Some(key), old.as_ref().map(|old| &old.value), None, *version)
        }
        MapChange::Cleared { version } => ("cleared", None, None, None, *version),
    };
    let version = version.index();
    if is_json {
        let [key, old, new] = [key, old, new].map(|value| field(value.unwrap_or(&Any::Null), true));
        return format!(r#"{{"kind":"{kind}","key":{key},"old":{old},"new":{new},"version":{version}}}"#);
    }
    let fields = [key, old, new].map(|value| value.map_or_else(String::new, |value| field(value, false)));
    format!("{kind}\t{}\t{version}", fields.join("\t"))
}

#[cfg(test)]
mod tests {
    use atomix::{Index, Versioned};

    use super::*;

    #[track_caller]
    fn check(change: MapChange<Any, Any>, text: &str, json: &str) {
        assert_eq!((line(&change, false).as_str(), line(&change, true).as_str()), (text, json));
    }

    #[test]
    fn a_change_is_one_line_whatever_is_in_it() {
        let text = |text: &str| Any::Text(text.into());
        let entry = |value, version| Versioned { value, version: Index(version).into() };
        check(
            MapChange::Updated { key: text("a\tb"), old: entry(text("1\n2"), 6), new: entry(text("\\"), 7) },
            "updated\ta\\tb\t1\\n2\t\\\\\t7",
            r#"{"kind":"updated","key":"a\tb","old":"1\n2","new":"\\","version":7}"#,
        );
        check(
            MapChange::Added { key: Any::Unsigned(5), entry: entry(Any::List(vec![Any::Null]), 8) },
            "added\t5\t\t[null]\t8",
            r#"{"kind":"added","key":5,"old":null,"new":[null],"version":8}"#,
        );
        check(
            MapChange::Cleared { version: Index(9).into() },
            "cleared\t\t\t\t9",
            r#"{"kind":"cleared","key":null,"old":null,"new":null,"version":9}"#,
        );
    }
}

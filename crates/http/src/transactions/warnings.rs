//! Finds parts of a transaction that are valid but probably don't do what their author meant.

use atomix::resource::encoding::Any;
use futures_util::future::join_all;

use super::conditions::Condition;
use super::effects::Effect;
use super::handles::{Handles, Kind};
use super::plan::{Place, Plan};
use super::reads::Read;
use crate::json::Lookalike;

/// The key or set member that a part refers to, and the value if the part refers to a multimap's pair.
type Subject<'a> = (&'a Any, Option<&'a Any>);

impl Plan {
    /// Returns the parts whose key or set member is stored only with a different type, such as `7` instead of
    /// `"7"`. You must open every part's resource in `handles` first.
    pub async fn lookalikes(&self, handles: &Handles) -> Vec<(&Place, Lookalike)> {
        let conditions = self.conditions.iter().filter_map(|(place, it)| Some((place, of_condition(it)?)));
        let reads = self.reads.iter().filter_map(|(place, it)| Some((place, of_read(it)?)));
        let effects = self.effects.iter().filter_map(|(place, it)| Some((place, of_effect(it)?)));
        let searches = conditions.chain(reads).chain(effects).map(|(place, it)| search(handles, place, it));
        join_all(searches).await.into_iter().flatten().collect()
    }
}

async fn search<'a>(
    handles: &Handles,
    place: &'a Place,
    (key, value): Subject<'_>,
) -> Option<(&'a Place, Lookalike)> {
    let path = &place.path;
    let found = match place.kind {
        Kind::Map => Lookalike::in_map(&handles.maps[path], key).await,
        Kind::ComparedMap => Lookalike::in_map(&handles.compared_maps[path], key).await,
        Kind::Set => Lookalike::in_set(&handles.sets[path], key).await,
        Kind::MultiMap => Lookalike::in_multimap(&handles.multimaps[path], key, value).await,
        _ => None,
    };
    Some((place, found?))
}

fn of_condition(condition: &Condition) -> Option<Subject<'_>> {
    match condition {
        Condition::MapPresent(key)
        | Condition::MapAbsent(key)
        | Condition::MapEquals(key, _)
        | Condition::MapVersion(key, _)
        | Condition::SetPresent(key)
        | Condition::SetAbsent(key) => Some((key, None)),
        Condition::MultiMapPresent(key, value) | Condition::MultiMapAbsent(key, value) => {
            Some((key, Some(value)))
        }
        _ => None,
    }
}

fn of_read(read: &Read) -> Option<Subject<'_>> {
    match read {
        Read::MapGet(key) | Read::SetContains(key) | Read::MultiMapGet(key) => Some((key, None)),
        _ => None,
    }
}

fn of_effect(effect: &Effect) -> Option<Subject<'_>> {
    match effect {
        Effect::MapPut(key, ..)
        | Effect::MapRemove(key)
        | Effect::SetAdd(key, _)
        | Effect::SetRemove(key) => Some((key, None)),
        Effect::MultiMapPut(key, value, _) | Effect::MultiMapRemove(key, value) => Some((key, Some(value))),
        _ => None,
    }
}

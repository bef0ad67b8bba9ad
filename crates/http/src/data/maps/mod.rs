//! Routes for individual map entries. Sets and multimaps are stored as maps, so their routes are here too.

mod batches;
mod elements;
mod multimaps;
mod ranges;
mod sets;
mod spelling;
mod watch;

use atomix::collections::map::{When, write_versioned};
use atomix::resource::encoding::Any;
use atomix::{DistributedMap, MapError, Transaction, Version};
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::TryFutureExt;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::routes;

use self::spelling::{absent, reject_lookalike, with_hint};
use super::{Freshness, Lifetime, Written, consistency, time_to_live, with_stored_types, written};
use crate::callers::Caller;
use crate::fences::{FenceHeader, Fences};
use crate::gateway::Routes;
use crate::problem::{Problem, Result};
use crate::request::json::{Data, Json, parse};
use crate::request::{At, Condition, ConditionHeaders, Params, ReadCondition};

type Map = DistributedMap<Any, Any>;

pub(super) fn routes() -> Routes {
    let entries = Routes::new().routes(routes!(get_entry, put_entry, remove_entry));
    let maps = entries.routes(routes!(get_entry_ttl, set_entry_ttl)).merge(ranges::routes());
    maps.merge(sets::routes()).merge(multimaps::routes())
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Key {
    /// The key. It is treated as a string unless `json_key` is true.
    key: String,
    /// Parses the key as JSON. Use this for maps whose keys are numbers, tuples or structs.
    json_key: Option<bool>,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Get {
    /// The key. It is treated as a string unless `json_key` is true.
    key: String,
    /// Parses the key as JSON. Use this for maps whose keys are numbers, tuples or structs.
    json_key: Option<bool>,
    #[param(inline)]
    consistency: Option<Freshness>,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Put {
    /// The key. It is treated as a string unless `json_key` is true.
    key: String,
    /// Parses the key as JSON. Use this for maps whose keys are numbers, tuples or structs.
    json_key: Option<bool>,
    /// The entry's time to live in milliseconds. If omitted, the entry never expires.
    #[param(minimum = 1)]
    ttl_ms: Option<u64>,
    /// Keeps the expiration time of an existing entry, in which case `ttl_ms` only applies to a new one.
    keep_ttl: Option<bool>,
    /// Converts the new value to the types of the current one, such as bytes or 32-bit floats, and rejects it
    /// if that is impossible. Combine this with `If-Match` to guard against concurrent writes. Pass `false` to
    /// let a write with `If-Match` change those types.
    keep_types: Option<bool>,
}

fn key_of(text: &str, is_json: Option<bool>) -> Result<Any> {
    if is_json == Some(true) {
        parse("the key", text).map(|Data(key)| key)
    } else {
        Ok(Any::Text(text.into()))
    }
}

fn fenced(map: Map, fences: &Fences) -> Map {
    fences.first().map(|token| map.fenced(token)).unwrap_or(map)
}

fn problem(error: MapError) -> Problem {
    match error {
        MapError::Fenced(refusal) => refusal.into(),
        error => error.into(),
    }
}

async fn write(
    (caller, fences): (&Caller, &Fences),
    map: Map,
    key: &Any,
    value: Option<&Any>,
    condition: Condition,
) -> Result<(Version, bool)> {
    if fences.are_several() {
        let add = |txn: &Transaction| {
            let map = map.within(txn);
            let read = (condition == Condition::None).then(|| map.contains_key(key).map_err(Problem::from));
            match condition {
                Condition::None => {}
                Condition::Absent => _ = map.require_absent(key),
                Condition::Present => _ = map.require_present(key),
                Condition::Version(version) => _ = map.require_version(key, version.into()),
            }
            match value {
                Some(value) => _ = map.put(key, value),
                None => _ = map.remove(key),
            }
            read
        };
        return fences.replace(caller, condition, add).await;
    }
    let map = fenced(map, fences);
    let when = match condition {
        Condition::None => When::Always,
        Condition::Absent => When::Absent,
        Condition::Present => When::Present,
        Condition::Version(version) => When::Version(version),
    };
    write_versioned(&map, key, value, when).await.map_err(problem)?.ok_or_else(|| condition.failed())
}

/// Returns the value of a key.
#[utoipa::path(get, path = "/v1/maps/entry/{*path}", tag = "maps", params(At, Get, ReadCondition), responses(
    (status = 200, description = "The value",
        body = Data, headers(("ETag" = String, description = "The value's version"))),
    (status = 304, description = "The current `ETag` matches `If-None-Match`"),
    (status = 412, description = "The current `ETag` doesn't match `If-Match`"),
    (status = 404, description = "The key doesn't exist. If it exists under a different `json_key` \
        setting, `detail` includes a hint"),
))]
async fn get_entry(
    caller: Caller,
    At(path): At,
    Params(params): Params<Get>,
    condition: ReadCondition,
) -> Result<Response> {
    let key = &key_of(&params.key, params.json_key)?;
    let consistency = consistency(params.consistency);
    let get = |map: Map| async move { Ok(map.with_consistency(consistency).get_versioned(key).await?) };
    let entry = caller.find(&path, get).await?.flatten();
    let Some(entry) = entry else { return Err(absent(&caller, &path, key).await) };
    condition.answer(entry.version, Json(Data(entry.value)))
}

/// Sets the value of a key. Creates the map if it doesn't exist, unless you send `If-Match`.
#[utoipa::path(put, path = "/v1/maps/entry/{*path}", tag = "maps", request_body = Data,
    params(At, Put, ConditionHeaders, FenceHeader), responses(
    (status = 200, description = "The existing value was replaced",
        body = Written, headers(("ETag" = String))),
    (status = 201, description = "The key was added", body = Written, headers(("ETag" = String))),
    (status = 409, description = "The key exists only as a JSON key and `json_key` wasn't set, \
        `keep_types` is set and the new value has a different type, or an edit with `If-Match` needs \
        `tagged=true` because plain JSON would change a stored infinity, byte string or map key"),
    (status = 412, description = "The `If-Match` or `If-None-Match` condition wasn't met"),
))]
async fn put_entry(
    caller: Caller,
    At(path): At,
    Params(params): Params<Put>,
    condition: Condition,
    fences: Fences,
    Json(Data(value)): Json<Data>,
) -> Result<Response> {
    let key = key_of(&params.key, params.json_key)?;
    let ttl = time_to_live(params.ttl_ms)?;
    let (key, value, path, writer) = (&key, &value, &path, (&caller, &fences));
    let put = |map: Map| async move {
        if params.json_key.is_none() {
            reject_lookalike(&map, path, key).await?;
        }
        let read = || async { Ok(map.get_versioned(key).await?) };
        let converted = with_stored_types(value, params.keep_types, condition, read).await?;
        let map = ttl.map(|ttl| map.with_ttl(ttl)).unwrap_or(map);
        let map = if params.keep_ttl == Some(true) { map.keeping_ttl() } else { map };
        write(writer, map, key, Some(converted.as_ref().unwrap_or(value)), condition).await
    };
    match caller.create_if(condition.allows_missing(), path, put).await {
        Ok(outcome) => outcome.map(written).ok_or_else(|| condition.failed()),
        Err(problem) => Err(with_hint(&caller, path, key, problem).await),
    }
}

/// Removes a key.
#[utoipa::path(delete, path = "/v1/maps/entry/{*path}", tag = "maps",
    params(At, Key, ConditionHeaders, FenceHeader), responses(
    (status = 204, description = "The key was removed"),
    (status = 404, description = "The key doesn't exist. If it exists under a different `json_key` \
        setting, `detail` includes a hint"),
    (status = 412, description = "The `If-Match` or `If-None-Match` condition wasn't met"),
))]
async fn remove_entry(
    caller: Caller,
    At(path): At,
    Params(params): Params<Key>,
    condition: Condition,
    fences: Fences,
) -> Result<StatusCode> {
    let key = key_of(&params.key, params.json_key)?;
    let remove = |map: Map| write((&caller, &fences), map, &key, None, condition);
    let had_value = match caller.find(&path, remove).await {
        Ok(Some((_, had_value))) => had_value,
        Ok(None) => condition.of_missing()?,
        Err(problem) => return Err(with_hint(&caller, &path, &key, problem).await),
    };
    if had_value { Ok(StatusCode::NO_CONTENT) } else { Err(absent(&caller, &path, &key).await) }
}

/// Returns an entry's remaining time to live.
///
/// Unlike other reads, this one adds an entry to the log.
#[utoipa::path(get, path = "/v1/maps/ttl/{*path}", tag = "maps", params(At, Key), responses(
    (status = 200, description = "The remaining time to live", body = Lifetime),
    (status = 404, description = "The key doesn't exist. If it exists under a different `json_key` \
        setting, `detail` includes a hint"),
))]
async fn get_entry_ttl(caller: Caller, At(path): At, Params(params): Params<Key>) -> Result<Json<Lifetime>> {
    let key = &key_of(&params.key, params.json_key)?;
    let ttl = caller.find(&path, |map: Map| async move { Ok(map.ttl(key).await?) }).await?;
    match ttl.and_then(Lifetime::of) {
        Some(lifetime) => Ok(Json(lifetime)),
        None => Err(absent(&caller, &path, key).await),
    }
}

/// Sets or removes an entry's time to live, without changing its value or version.
#[utoipa::path(put, path = "/v1/maps/ttl/{*path}", tag = "maps", request_body = Lifetime,
    params(At, Key, FenceHeader), responses(
    (status = 204, description = "The time to live was updated"),
    (status = 404, description = "The key doesn't exist. If it exists under a different `json_key` \
        setting, `detail` includes a hint"),
))]
async fn set_entry_ttl(
    caller: Caller,
    At(path): At,
    Params(params): Params<Key>,
    fences: Fences,
    Json(lifetime): Json<Lifetime>,
) -> Result<StatusCode> {
    let key = &key_of(&params.key, params.json_key)?;
    let ttl = time_to_live(lifetime.ttl_ms)?;
    let fences = &fences;
    let renew = |map: Map| async move {
        fences.check_others(|txn| _ = map.within(txn).require_present(key)).await?;
        let map = fenced(map, fences);
        match ttl {
            Some(ttl) => map.renew(key, ttl).await.map_err(problem),
            None => map.persist(key).await.map_err(problem),
        }
    };
    let has_value = caller.find(&path, renew).await? == Some(true);
    if has_value { Ok(StatusCode::NO_CONTENT) } else { Err(absent(&caller, &path, key).await) }
}

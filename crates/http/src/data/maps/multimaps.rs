//! Routes for multimaps. To add and remove pairs, callers use transactions.

use atomix::collections::tables::op::RemoveRange;
use atomix::collections::tables::{MultiMaps, Table, pairs_of};
use atomix::resource::Handle;
use atomix::resource::encoding::{Any, decode_key};
use axum::http::StatusCode;
use axum::response::Response;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::elements::{self, Element, ElementPage, Elements, Selection, Target, parameter};
use crate::callers::{Bare, Caller};
use crate::data::Lifetime;
use crate::events::Resume;
use crate::fences::{FenceHeader, Fences};
use crate::gateway::Routes;
use crate::problem::{Code, Problem, Result};
use crate::request::json::{Data, Json};
use crate::request::{At, NoParams, Params};

type MultiMap = Bare<Table<MultiMaps>>;

impl Elements for MultiMap {
    fn table(self) -> Handle<Table> {
        self.0.as_kind()
    }

    fn show(pair: Any) -> Element {
        match pair {
            Any::List(mut parts) if parts.len() == 2 => {
                let value = Data(parts.remove(1));
                Element { key: parts.pop().map(Data), value }
            }
            other => Element { key: None, value: Data(other) },
        }
    }
}

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!(find_pair))
        .routes(routes!(get_pair_ttl, set_pair_ttl))
        .routes(routes!(list_pairs, remove_pairs))
        .routes(routes!(count_pairs))
        .routes(routes!(watch_multimap))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Pair {
    /// The key as JSON, so a string needs double quotes.
    key: String,
    /// The value as JSON.
    value: String,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Key {
    /// The key as JSON, so a string needs double quotes.
    key: String,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct List {
    /// Selects only the pairs of this key. It is JSON, so a string needs double quotes.
    key: Option<String>,
    /// Maximum number of pairs, 100 by default.
    #[param(minimum = 1, maximum = 10_000)]
    limit: Option<u64>,
    /// The `next` value from the previous page. Keep the other parameters the same.
    page: Option<String>,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Watch {
    /// Watches only the pairs of this key. It is JSON, so a string needs double quotes.
    key: Option<String>,
    /// Follows `ready` and each `gap` with a `current` event for every existing pair, and then with `synced`.
    sync: Option<bool>,
}

/// The pairs that one request removed.
#[derive(Serialize, ToSchema)]
struct RemovedPairs {
    entries: Vec<Element>,
    /// Whether the key has more values. To remove them, repeat the request with a new idempotency key.
    has_more: bool,
}

fn target(caller: Caller, path: String, key: &str, value: &str) -> Result<Target> {
    Ok(Target { caller, path, element: Any::List(vec![parameter("key", key)?, parameter("value", value)?]) })
}

fn selection(key: Option<&str>) -> Result<Selection> {
    let Some(key) = key else { return Ok(Selection::default()) };
    Ok(Selection(pairs_of(&parameter("key", key)?)?))
}

/// Checks whether a key has a value.
///
/// To change the multimap, use `multimap put`, `multimap remove` and `multimap clear` in a transaction.
#[utoipa::path(get, path = "/v1/multimaps/entry/{*path}", tag = "multimaps", params(At, Pair), responses(
    (status = 204, description = "The pair exists"),
    (status = 404, description = "The pair doesn't exist"),
))]
async fn find_pair(caller: Caller, At(path): At, Params(pair): Params<Pair>) -> Result<StatusCode> {
    target(caller, path, &pair.key, &pair.value)?.contains::<MultiMap>().await
}

/// Returns a pair's remaining time to live.
///
/// Unlike other reads, this one adds an entry to the log.
#[utoipa::path(get, path = "/v1/multimaps/ttl/{*path}", tag = "multimaps", params(At, Pair), responses(
    (status = 200, description = "The remaining time to live", body = Lifetime),
    (status = 404, description = "The pair doesn't exist"),
))]
async fn get_pair_ttl(caller: Caller, At(path): At, Params(pair): Params<Pair>) -> Result<Json<Lifetime>> {
    target(caller, path, &pair.key, &pair.value)?.ttl::<MultiMap>().await
}

/// Sets or removes a pair's time to live. This never adds the pair.
#[utoipa::path(put, path = "/v1/multimaps/ttl/{*path}", tag = "multimaps", request_body = Lifetime,
    params(At, Pair, FenceHeader), responses(
    (status = 204, description = "The time to live was updated"),
    (status = 404, description = "The pair doesn't exist"),
))]
async fn set_pair_ttl(
    caller: Caller,
    At(path): At,
    Params(pair): Params<Pair>,
    fences: Fences,
    Json(lifetime): Json<Lifetime>,
) -> Result<StatusCode> {
    target(caller, path, &pair.key, &pair.value)?.set_ttl::<MultiMap>(lifetime, &fences).await
}

/// Returns a page of pairs.
///
/// The pages don't form a consistent snapshot, but a pair that remains in the multimap appears exactly once.
#[utoipa::path(get, path = "/v1/multimaps/entries/{*path}", tag = "multimaps", params(At, List), responses(
    (status = 200, description = "A page of pairs, which is empty if the multimap doesn't exist",
        body = ElementPage),
))]
async fn list_pairs(
    caller: Caller,
    At(path): At,
    Params(List { key, limit, page }): Params<List>,
) -> Result<Json<ElementPage>> {
    elements::list::<MultiMap>(&caller, &path, selection(key.as_deref())?, limit, page).await
}

/// Removes and returns the values of a key.
///
/// One request atomically removes up to 1,000 values or 256 KiB.
#[utoipa::path(delete, path = "/v1/multimaps/entries/{*path}", tag = "multimaps", params(At, Key, FenceHeader),
    responses((status = 200, description = "The pairs that were removed, if any", body = RemovedPairs)))]
async fn remove_pairs(
    caller: Caller,
    At(path): At,
    Params(Key { key }): Params<Key>,
    fences: Fences,
) -> Result<Json<RemovedPairs>> {
    let (command, fences) = (&RemoveRange { span: selection(Some(&key))?.0 }, &fences);
    let remove = |multimap: MultiMap| async move {
        let map = multimap.clone().into_map();
        fences.check_others(|txn| _ = map.within(txn).require_absent(&Any::Null)).await?;
        let Bare(pairs) = multimap;
        let pairs = fences.first().map(|token| pairs.fenced(token)).unwrap_or(pairs);
        Ok(pairs.command(command).await?.1)
    };
    let (removed, has_more) =
        caller.find(&path, remove).await?.map(|page| (page.entries, page.more)).unwrap_or_default();
    let entries = removed.iter().map(|(pair, _)| decode_key::<Any>(pair).map(MultiMap::show));
    let entries = entries.collect::<Result<_, _>>().map_err(|error| Problem::new(Code::ResultLost, error))?;
    Ok(Json(RemovedPairs { entries, has_more }))
}

/// Counts the pairs.
#[utoipa::path(get, path = "/v1/multimaps/count/{*path}", tag = "multimaps", params(At), responses(
    (status = 200, description = "The number of pairs", body = u64, content_type = "application/json"),
))]
async fn count_pairs(caller: Caller, At(path): At, _: NoParams) -> Result<Json<u64>> {
    elements::count::<MultiMap>(&caller, &path).await
}

/// Streams changes to the multimap.
///
/// The events are `added` and `removed`, which have a `key` and a `value`, and `cleared`. `sync` works as for
/// a map.
#[utoipa::path(get, path = "/v1/multimaps/events/{*path}", tag = "multimaps", params(At, Watch, Resume), responses(
    (status = 200, description = "Server-sent events", content_type = "text/event-stream"),
))]
async fn watch_multimap(
    caller: Caller,
    At(path): At,
    Params(Watch { key, sync }): Params<Watch>,
    resume: Resume,
) -> Result<Response> {
    elements::watch::<MultiMap>(&caller, &path, selection(key.as_deref())?, sync, resume).await
}

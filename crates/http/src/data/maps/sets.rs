//! Routes for sets. To add and remove values, callers use transactions.

use atomix::collections::tables::{Sets, Table};
use atomix::resource::Handle;
use atomix::resource::encoding::Any;
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::routes;

use super::elements::{self, Element, ElementPage, Elements, Selection, Target, parameter};
use crate::callers::{Bare, Caller};
use crate::data::Lifetime;
use crate::events::Resume;
use crate::fences::{FenceHeader, Fences};
use crate::gateway::Routes;
use crate::problem::Result;
use crate::request::json::{Data, Json};
use crate::request::{At, NoParams, Params};

type Set = Bare<Table<Sets>>;

impl Elements for Set {
    fn table(self) -> Handle<Table> {
        self.0.as_kind()
    }

    fn show(value: Any) -> Element {
        Element { key: None, value: Data(value) }
    }
}

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!(find_set_value))
        .routes(routes!(get_set_value_ttl, set_set_value_ttl))
        .routes(routes!(list_set_values))
        .routes(routes!(count_set_values))
        .routes(routes!(watch_set))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Chosen {
    /// The value as JSON, so a string needs double quotes.
    value: String,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct List {
    /// Maximum number of values, 100 by default.
    #[param(minimum = 1, maximum = 10_000)]
    limit: Option<u64>,
    /// The `next` value from the previous page.
    page: Option<String>,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Watch {
    /// Follows `ready` and each `gap` with a `current` event for every existing value, and then with `synced`.
    sync: Option<bool>,
}

fn target(caller: Caller, path: String, value: &str) -> Result<Target> {
    Ok(Target { caller, path, element: parameter("value", value)? })
}

/// Checks whether a value is in the set.
///
/// To change the set, use `set add`, `set remove` and `set clear` in a transaction.
#[utoipa::path(get, path = "/v1/sets/value/{*path}", tag = "sets", params(At, Chosen), responses(
    (status = 204, description = "The value is in the set"),
    (status = 404, description = "The value isn't in the set"),
))]
async fn find_set_value(caller: Caller, At(path): At, Params(chosen): Params<Chosen>) -> Result<StatusCode> {
    target(caller, path, &chosen.value)?.contains::<Set>().await
}

/// Returns a value's remaining time to live.
///
/// Unlike other reads, this one adds an entry to the log.
#[utoipa::path(get, path = "/v1/sets/ttl/{*path}", tag = "sets", params(At, Chosen), responses(
    (status = 200, description = "The remaining time to live", body = Lifetime),
    (status = 404, description = "The value isn't in the set"),
))]
async fn get_set_value_ttl(
    caller: Caller,
    At(path): At,
    Params(chosen): Params<Chosen>,
) -> Result<Json<Lifetime>> {
    target(caller, path, &chosen.value)?.ttl::<Set>().await
}

/// Sets or removes a value's time to live. This never adds the value.
#[utoipa::path(put, path = "/v1/sets/ttl/{*path}", tag = "sets", request_body = Lifetime,
    params(At, Chosen, FenceHeader), responses(
    (status = 204, description = "The time to live was updated"),
    (status = 404, description = "The value isn't in the set"),
))]
async fn set_set_value_ttl(
    caller: Caller,
    At(path): At,
    Params(chosen): Params<Chosen>,
    fences: Fences,
    Json(lifetime): Json<Lifetime>,
) -> Result<StatusCode> {
    target(caller, path, &chosen.value)?.set_ttl::<Set>(lifetime, &fences).await
}

/// Returns a page of values.
///
/// The pages don't form a consistent snapshot, but a value that remains in the set appears exactly once.
#[utoipa::path(get, path = "/v1/sets/values/{*path}", tag = "sets", params(At, List), responses(
    (status = 200, description = "A page of values, which is empty if the set doesn't exist", body = ElementPage),
))]
async fn list_set_values(
    caller: Caller,
    At(path): At,
    Params(List { limit, page }): Params<List>,
) -> Result<Json<ElementPage>> {
    elements::list::<Set>(&caller, &path, Selection::default(), limit, page).await
}

/// Counts the values.
#[utoipa::path(get, path = "/v1/sets/count/{*path}", tag = "sets", params(At), responses(
    (status = 200, description = "The number of values", body = u64, content_type = "application/json"),
))]
async fn count_set_values(caller: Caller, At(path): At, _: NoParams) -> Result<Json<u64>> {
    elements::count::<Set>(&caller, &path).await
}

/// Streams changes to the set.
///
/// The events are `added` and `removed`, which have a `value`, and `cleared`. `sync` works as for a map.
#[utoipa::path(get, path = "/v1/sets/events/{*path}", tag = "sets", params(At, Watch, Resume), responses(
    (status = 200, description = "Server-sent events", content_type = "text/event-stream"),
))]
async fn watch_set(
    caller: Caller,
    At(path): At,
    Params(watch): Params<Watch>,
    resume: Resume,
) -> Result<Response> {
    elements::watch::<Set>(&caller, &path, Selection::default(), watch.sync, resume).await
}

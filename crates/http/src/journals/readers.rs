//! Routes for the named readers of a journal. `pages` has the route that reads their items.

use axum::http::StatusCode;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::routes;

use super::pages::start_params;
use super::{Journal, JournalPlace, fenced, place, with_journal};
use crate::callers::Caller;
use crate::fences::{FenceHeader, Fences};
use crate::gateway::Routes;
use crate::json::journals::{JournalPosition, JournalReader};
use crate::problem::{Code, Problem, Result};
use crate::request::json::Json;
use crate::request::{At, Params};

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!(get_journal_reader, remove_journal_reader))
        .routes(routes!(advance_journal_reader))
        .routes(routes!(rewind_journal_reader))
}

pub(super) fn unrecorded_routes() -> Routes {
    Routes::new().routes(routes!(create_journal_reader))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Named {
    /// The reader's name.
    reader: String,
}

start_params!(Placed {
    /// The reader's name.
    reader: String,
});

/// Creates a named reader, unless it exists. An existing reader keeps its position.
///
/// An application can call this each time it starts. A retry is safe without an idempotency key.
#[utoipa::path(put, path = "/v1/journals/reader/{*path}", tag = "journals", params(At, Placed), responses(
    (status = 200, description = "The reader", body = JournalReader),
    (status = 404, description = "The journal doesn't exist"),
))]
async fn create_journal_reader(
    caller: Caller,
    At(path): At,
    Params(placed): Params<Placed>,
) -> Result<Json<JournalReader>> {
    let (name, start) = (&placed.reader, placed.start()?);
    let create = |journal: Journal| async move { Ok(journal.reader(name, start).await?.status().await?) };
    Ok(Json(with_journal(&caller, &path, create).await?.into()))
}

/// Returns a named reader's position and lag.
#[utoipa::path(get, path = "/v1/journals/reader/{*path}", tag = "journals", params(At, Named), responses(
    (status = 200, description = "The reader", body = JournalReader),
    (status = 404, description = "The journal or the reader doesn't exist"),
))]
async fn get_journal_reader(
    caller: Caller,
    At(path): At,
    Params(Named { reader }): Params<Named>,
) -> Result<Json<JournalReader>> {
    let name = &reader;
    let status = |journal: Journal| async move { Ok(journal.existing_reader(name).status().await?) };
    Ok(Json(with_journal(&caller, &path, status).await?.into()))
}

/// Removes a named reader.
#[utoipa::path(delete, path = "/v1/journals/reader/{*path}", tag = "journals", params(At, Named), responses(
    (status = 204, description = "The reader was removed"),
    (status = 404, description = "The journal or the reader doesn't exist"),
))]
async fn remove_journal_reader(
    caller: Caller,
    At(path): At,
    Params(Named { reader }): Params<Named>,
) -> Result<StatusCode> {
    let name = &reader;
    let remove = |journal: Journal| async move { Ok(journal.existing_reader(name).remove().await?) };
    let missing = || Problem::new(Code::NotFound, format!("{path} has no reader with this name"));
    with_journal(&caller, &path, remove).await?.then_some(StatusCode::NO_CONTENT).ok_or_else(missing)
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Advance {
    /// The reader's name.
    reader: String,
    /// The position at which the reader must be, which is the `after` of the page that you processed.
    from: JournalPosition,
    /// The reader's new position, which is usually the `end` of that page.
    to: JournalPosition,
}

/// Advances a named reader, provided that it is still at the position from which you read.
///
/// To process each item exactly once, use `journal advance` in a transaction with your other writes instead.
#[utoipa::path(post, path = "/v1/journals/advance/{*path}", tag = "journals",
    params(At, Advance, FenceHeader), responses(
    (status = 204, description = "The reader is now at `to`"),
    (status = 404, description = "The journal or the reader doesn't exist"),
    (status = 409, description = "The reader isn't at `from` (`reader-moved`)"),
))]
async fn advance_journal_reader(
    caller: Caller,
    At(path): At,
    Params(Advance { reader, from, to }): Params<Advance>,
    fences: Fences,
) -> Result<StatusCode> {
    let (caller, fences, name) = (&caller, &fences, &reader);
    let advance = |journal: Journal| async move {
        if fences.are_several() {
            let reader = journal.existing_reader(name);
            return fences.commit(caller, |txn| _ = reader.within(txn).advance(from.0, to.0)).await;
        }
        Ok(fenced(journal, fences).existing_reader(name).advance(from.0, to.0).await?)
    };
    with_journal(caller, &path, advance).await.map(|()| StatusCode::NO_CONTENT)
}

/// Moves a named reader backward or forward, wherever it is.
#[utoipa::path(post, path = "/v1/journals/rewind/{*path}", tag = "journals", params(At, Placed), responses(
    (status = 200, description = "The reader's new position", body = JournalPlace),
    (status = 404, description = "The journal or the reader doesn't exist"),
    (status = 409, description = "The next item was dropped (`dropped`), or the journal never had this \
        position (`unknown-position`)"),
))]
async fn rewind_journal_reader(
    caller: Caller,
    At(path): At,
    Params(placed): Params<Placed>,
) -> Result<Json<JournalPlace>> {
    // A default would make a forgotten parameter repeat every item.
    if placed.after.is_none() && placed.ago_ms.is_none() {
        return Err(Problem::malformed("either `after` or `ago_ms` is required"));
    }
    let (name, start) = (&placed.reader, placed.start()?);
    let rewind = |journal: Journal| async move { Ok(journal.existing_reader(name).rewind(start).await?) };
    with_journal(&caller, &path, rewind).await.map(place)
}

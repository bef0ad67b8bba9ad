//! Routes for journals. This module has those that change or describe a whole journal.
//!
//! Only `create` creates a journal, because the user must choose its retention.

mod events;
mod pages;
mod readers;

use atomix::messaging::journal::Position;
use atomix::resource::encoding::Any;
use atomix::{DistributedJournal, Retention};
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use crate::callers::Caller;
use crate::fences::{FenceHeader, Fences};
use crate::gateway::Routes;
use crate::json::journals::{JournalPosition, JournalRetention, JournalStatus};
use crate::problem::{Code, Problem, Result};
use crate::request::json::{Data, Json};
use crate::request::{At, NoParams, Params};

type Journal = DistributedJournal<Any>;

pub(crate) fn routes() -> Routes {
    Routes::new()
        .routes(routes!(put_journal_retention))
        .routes(routes!(append_to_journal))
        .routes(routes!(trim_journal))
        .routes(routes!(get_journal_status))
        .merge(pages::routes())
        .merge(events::routes())
        .merge(readers::routes())
}

/// Returns the routes that create something unless it exists, and so need no idempotency key.
pub(crate) fn unrecorded_routes() -> Routes {
    Routes::new().routes(routes!(create_journal)).merge(readers::unrecorded_routes())
}

/// Runs `call` on the journal at `path`, which must exist.
async fn with_journal<T, F>(caller: &Caller, path: &str, call: impl Fn(Journal) -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let missing = || Problem::new(Code::NotFound, format!("there is no journal at {path}: create it first"));
    caller.find(path, call).await?.ok_or_else(missing)
}

fn fenced(journal: Journal, fences: &Fences) -> Journal {
    fences.first().map(|token| journal.fenced(token)).unwrap_or(journal)
}

fn checked(retention: JournalRetention) -> Result<Retention> {
    let retention = Retention::from(retention);
    retention.check().map(|()| retention).map_err(Problem::malformed)
}

/// Creates a journal, unless it exists.
///
/// An application can call this each time it starts. A retry is safe without an idempotency key.
#[utoipa::path(post, path = "/v1/journals/create/{*path}", tag = "journals", params(At),
    request_body = JournalRetention, responses(
    (status = 204, description = "The journal exists"),
    (status = 409, description = "The journal was created with a different retention. This isn't an error \
        once the retention has been changed with `PUT /v1/journals/retention`"),
))]
async fn create_journal(
    caller: Caller,
    At(path): At,
    _: NoParams,
    Json(retention): Json<JournalRetention>,
) -> Result<StatusCode> {
    let (retention, client) = (checked(retention)?, caller.client().await?);
    let created = client.atomix.journal::<Any>(&path, retention).await;
    created.map(|_| StatusCode::NO_CONTENT).map_err(|error| client.explain(&path, error.into()))
}

/// Changes a journal's retention.
///
/// This drops the items that are too old. With `drop-oldest`, it also drops those that no longer fit.
#[utoipa::path(put, path = "/v1/journals/retention/{*path}", tag = "journals", params(At),
    request_body = JournalRetention, responses(
    (status = 204, description = "The retention was changed"),
    (status = 404, description = "The journal doesn't exist"),
))]
async fn put_journal_retention(
    caller: Caller,
    At(path): At,
    _: NoParams,
    Json(retention): Json<JournalRetention>,
) -> Result<StatusCode> {
    let retention = checked(retention)?;
    let set = |journal: Journal| async move { Ok(journal.set_retention(retention).await?) };
    with_journal(&caller, &path, set).await.map(|()| StatusCode::NO_CONTENT)
}

/// The position of a new item, or of a reader that was rewound.
#[derive(Serialize, ToSchema)]
struct JournalPlace {
    position: JournalPosition,
}

fn place(position: Position) -> Json<JournalPlace> {
    Json(JournalPlace { position: JournalPosition(position) })
}

/// Appends an item to a journal.
#[utoipa::path(post, path = "/v1/journals/append/{*path}", tag = "journals", params(At, FenceHeader),
    request_body = Data, responses(
    (status = 200, description = "The item was appended", body = JournalPlace),
    (status = 404, description = "The journal doesn't exist"),
    (status = 409, description = "The journal is full and rejects new items (`journal-full`), or the item is \
        larger than its `max_bytes`"),
))]
async fn append_to_journal(
    caller: Caller,
    At(path): At,
    _: NoParams,
    fences: Fences,
    Json(item): Json<Data>,
) -> Result<Json<JournalPlace>> {
    let (caller, fences, item) = (&caller, &fences, &item.0);
    let append = |journal: Journal| async move {
        if fences.are_several() {
            return Ok(fences.commit(caller, |txn| journal.within(txn).append(item)).await?.get()?);
        }
        Ok(fenced(journal, fences).append(item).await?)
    };
    with_journal(caller, &path, append).await.map(place)
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Trim {
    /// The position of the last item to drop.
    through: JournalPosition,
}

/// The result of trimming a journal.
#[derive(Serialize, ToSchema)]
struct JournalTrimmed {
    /// The number of items that were dropped.
    dropped: u64,
}

/// Drops a journal's oldest items, even if a reader hasn't processed them.
#[utoipa::path(post, path = "/v1/journals/trim/{*path}", tag = "journals", params(At, Trim, FenceHeader),
    responses(
    (status = 200, description = "The items were dropped", body = JournalTrimmed),
    (status = 404, description = "The journal doesn't exist"),
))]
async fn trim_journal(
    caller: Caller,
    At(path): At,
    Params(Trim { through: JournalPosition(through) }): Params<Trim>,
    fences: Fences,
) -> Result<Json<JournalTrimmed>> {
    let (caller, fences) = (&caller, &fences);
    let trim = |journal: Journal| async move {
        if fences.are_several() {
            return Ok(fences.commit(caller, |txn| journal.within(txn).trim(through)).await?.get()?);
        }
        Ok(fenced(journal, fences).trim(through).await?)
    };
    Ok(Json(JournalTrimmed { dropped: with_journal(caller, &path, trim).await? }))
}

/// Returns a journal's retention and size, and the lag of each named reader.
#[utoipa::path(get, path = "/v1/journals/status/{*path}", tag = "journals", params(At), responses(
    (status = 200, description = "The status", body = JournalStatus),
    (status = 404, description = "The journal doesn't exist"),
))]
async fn get_journal_status(caller: Caller, At(path): At, _: NoParams) -> Result<Json<JournalStatus>> {
    let status = |journal: Journal| async move { Ok(journal.status().await?) };
    Ok(Json(with_journal(&caller, &path, status).await?.into()))
}

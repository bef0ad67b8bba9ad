//! Routes that read one page of a journal.

use std::time::Duration;

use atomix::messaging::journal::{Page, Start};
use atomix::resource::encoding::Any;
use serde::Deserialize;
use tokio::time::sleep;
use utoipa::IntoParams;
use utoipa_axum::routes;

use super::{Journal, with_journal};
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::json::journals::{JournalPage, journal_start};
use crate::problem::{Problem, Result};
use crate::request::json::Json;
use crate::request::{At, Params};

pub(super) const MAX_ITEMS: usize = 4_096;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(read_journal)).routes(routes!(get_latest_journal_items))
}

/// Declares the parameters that choose where to start, followed by those of one route. Serde can't flatten a
/// struct that denies unknown fields.
macro_rules! start_params {
    ($name:ident { $($extra:tt)* }) => {
        #[derive(Deserialize, IntoParams)]
        #[serde(deny_unknown_fields)]
        #[into_params(parameter_in = Query)]
        struct $name {
            /// Where to start: after a position, at the `beginning` (the default), or from `now` on.
            after: Option<String>,
            /// Starts with the items that were appended in this many milliseconds before now. Use it instead
            /// of `after`.
            ago_ms: Option<u64>,
            $($extra)*
        }

        impl $name {
            fn start(&self) -> Result<atomix::messaging::journal::Start> {
                super::pages::start_of(self.after.as_deref(), self.ago_ms)
            }
        }
    };
}
pub(super) use start_params;

pub(super) fn start_of(after: Option<&str>, ago_ms: Option<u64>) -> Result<Start> {
    match (after, ago_ms) {
        (None, None) => Ok(Start::Beginning),
        (None, Some(ago_ms)) => Ok(Start::Ago(Duration::from_millis(ago_ms))),
        (Some(text), None) => {
            journal_start(text).map_err(|why| Problem::malformed(format!("`after`: {why}")))
        }
        (Some(_), Some(_)) => Err(Problem::malformed("`after` and `ago_ms` can't be used together")),
    }
}

fn checked_limit(limit: usize) -> Result<usize> {
    let wrong = || Problem::malformed(format!("`limit` must be from 1 to {MAX_ITEMS}"));
    (1..=MAX_ITEMS).contains(&limit).then_some(limit).ok_or_else(wrong)
}

/// Waits for `page`, or returns `None` after `time`. Fails if the gateway stops in the meantime.
pub(super) async fn wait_for(
    caller: &Caller,
    time: Duration,
    page: impl Future<Output = Result<Page<Any>>>,
) -> Result<Option<Page<Any>>> {
    let mut is_stopping = caller.shared.is_stopping.subscribe();
    tokio::select! {
        biased;
        _ = is_stopping.wait_for(|is_stopping| *is_stopping) => Err(Problem::stopping()),
        page = page => page.map(Some),
        () = sleep(time) => Ok(None),
    }
}

start_params!(Read {
    /// Starts after this named reader's position, without advancing it. Use it instead of `after`.
    reader: Option<String>,
    /// Maximum number of items, 1,000 by default. A page also ends at about 256 KiB.
    #[param(minimum = 1, maximum = 4_096)]
    limit: Option<usize>,
    /// How long to wait for an item if there is none, in milliseconds. The server limits the wait, to 30
    /// seconds by default.
    wait_ms: Option<u64>,
});

/// Reads a page of items.
///
/// To see every item once and in order, pass each page's `end` as `after` in your next request.
#[utoipa::path(get, path = "/v1/journals/items/{*path}", tag = "journals", params(At, Read), responses(
    (status = 200, description = "The page, which is empty if no item arrived in time", body = JournalPage),
    (status = 404, description = "The journal or the named reader doesn't exist"),
    (status = 409, description = "The next item was dropped (`dropped`), or the journal never had this \
        position (`unknown-position`)"),
))]
async fn read_journal(caller: Caller, At(path): At, Params(read): Params<Read>) -> Result<Json<JournalPage>> {
    if read.reader.is_some() && (read.after.is_some() || read.ago_ms.is_some()) {
        return Err(Problem::malformed("`reader` can't be used together with `after` or `ago_ms`"));
    }
    let (start, limit) = (read.start()?, checked_limit(read.limit.unwrap_or(1_000))?);
    let wait = Duration::from_millis(read.wait_ms.unwrap_or(0)).min(caller.shared.limits.wait_time);
    let (caller, name) = (&caller, read.reader.as_deref());
    let read = |journal: Journal| async move {
        let reader = name.map(|name| journal.existing_reader(name).with_limit(limit));
        let page = match &reader {
            Some(reader) => reader.read().await?,
            None => journal.read(start, limit).await?,
        };
        if !page.items.is_empty() || wait.is_zero() {
            return Ok(page);
        }
        caller.check_may_wait()?;
        let after = Start::After(page.end());
        let next = async {
            Ok(match &reader {
                Some(reader) => reader.next_page().await?,
                None => journal.next_page(after, limit).await?,
            })
        };
        Ok(wait_for(caller, wait, Box::pin(next)).await?.unwrap_or(page))
    };
    Ok(Json(with_journal(caller, &path, read).await?.into()))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Latest {
    /// Maximum number of items, 100 by default. You get fewer if they would exceed about 256 KiB.
    #[param(minimum = 1, maximum = 4_096)]
    limit: Option<usize>,
}

/// Returns the newest items, oldest first.
#[utoipa::path(get, path = "/v1/journals/latest/{*path}", tag = "journals", params(At, Latest), responses(
    (status = 200, description = "The page", body = JournalPage),
    (status = 404, description = "The journal doesn't exist"),
))]
async fn get_latest_journal_items(
    caller: Caller,
    At(path): At,
    Params(latest): Params<Latest>,
) -> Result<Json<JournalPage>> {
    let mut limit = checked_limit(latest.limit.unwrap_or(100))?;
    let read = move |journal: Journal| async move {
        loop {
            let page = journal.read(Start::Last(limit as u64), limit).await?;
            if page.remaining == 0 || limit == 1 {
                return Ok(page);
            }
            // The page ended early, without the newest items.
            limit = page.items.len().clamp(1, limit / 2);
        }
    };
    Ok(Json(with_journal(&caller, &path, read).await?.into()))
}

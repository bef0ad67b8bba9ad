//! The route that streams a journal's items.
//!
//! An event's ID is the position of its item, so any server can resume a stream. The gateway keeps no
//! buffer of events. It reads the next items only when the connection has taken the previous ones.

use atomix::messaging::journal::{Page, Start};
use atomix::resource::encoding::Any;
use axum::response::Response;
use futures_util::stream::try_unfold;
use serde::Deserialize;
use serde_json::json;
use utoipa::IntoParams;
use utoipa_axum::routes;

use super::pages::{MAX_ITEMS, start_params, wait_for};
use super::{Journal, with_journal};
use crate::callers::Caller;
use crate::events::{Batch, Event, HEARTBEAT, Resume, pulled_stream};
use crate::gateway::Routes;
use crate::json::journals::JournalItem;
use crate::problem::{Problem, Result};
use crate::request::{At, Params};

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(follow_journal))
}

/// How many items a stream reads before it knows their size. That many small items fill a batch.
const FIRST_LIMIT: usize = 256;

start_params!(Follow {});

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "the field is only used to generate the OpenAPI document")]
struct ResumeHeader {
    /// The `id` of the last event that you received, from any server. It overrides `after` and `ago_ms`.
    #[param(rename = "Last-Event-ID", nullable = false)]
    last: Option<String>,
}

/// Streams a journal's stored items, and then its new ones, as `item` events.
///
/// An event has the fields `position`, `age_ms` and `value`. The stream never has a gap. If its next item is
/// dropped, it stops with an `end` event that has the reason `dropped`.
#[utoipa::path(get, path = "/v1/journals/events/{*path}", tag = "journals", params(At, Follow, ResumeHeader),
    responses(
    (status = 200, description = "Server-sent events", content_type = "text/event-stream"),
    (status = 404, description = "The journal doesn't exist"),
    (status = 409, description = "The next item was dropped (`dropped`), or the journal never had this \
        position (`unknown-position`)"),
))]
async fn follow_journal(
    caller: Caller,
    At(path): At,
    Params(follow): Params<Follow>,
    resume: Resume,
) -> Result<Response> {
    let not_ours = |_| Problem::malformed("`Last-Event-ID` must be the position of a journal's item");
    let resumed = resume.last().map(|id| id.parse().map(Start::After).map_err(not_ours)).transpose()?;
    let start = resumed.unwrap_or(follow.start()?);
    let open = async {
        let mut cursor = Cursor { caller: caller.clone(), path, start, limit: FIRST_LIMIT };
        let (page, mut first) = (cursor.read().await?, Batch::default());
        first.push(&Event::new("ready", &json!({}))?, page.after);
        // Send these items too. A full journal may drop its oldest one before a second read.
        let first = cursor.fill(first, page)?;
        Ok((first, try_unfold(cursor, async |mut cursor| Ok(Some((cursor.next().await?, cursor))))))
    };
    pulled_stream(&caller, Box::pin(open)).await
}

/// One stream's progress through a journal.
struct Cursor {
    caller: Caller,
    path: String,
    start: Start,
    /// How many items to read at once. It adapts to their size, so that a page is about one batch.
    limit: usize,
}

impl Cursor {
    async fn read(&self) -> Result<Page<Any>> {
        let read = |journal: Journal| async move { Ok(journal.read(self.start, self.limit).await?) };
        with_journal(&self.caller, &self.path, read).await
    }

    /// Returns the next items, or an empty batch if none arrive before a heartbeat is due.
    async fn next(&mut self) -> Result<Batch> {
        let (start, limit) = (self.start, self.limit);
        let wait = |journal: Journal| async move { Ok(journal.next_page(start, limit).await?) };
        let page = Box::pin(with_journal(&self.caller, &self.path, wait));
        let page = match wait_for(&self.caller, HEARTBEAT, page).await? {
            Some(page) => page,
            // A wait outlasts any outage, but this read fails. The stream then ends, so that its reader can
            // move to a server that reaches the cluster.
            None => self.read().await?,
        };
        self.fill(Batch::default(), page)
    }

    /// Adds as many items of `page` to `batch` as fit, and moves past them.
    fn fill(&mut self, mut batch: Batch, page: Page<Any>) -> Result<Batch> {
        let mut count = 0;
        self.start = Start::After(page.after);
        for item in page.items {
            let position = item.position;
            batch.push(&Event::new("item", &JournalItem::from(item))?, position);
            self.start = Start::After(position);
            count += 1;
            if batch.is_full() {
                break;
            }
        }
        self.limit = if batch.is_full() { count } else { self.limit.max(2 * count).min(MAX_ITEMS) };
        Ok(batch)
    }
}

//! Server-sent events, without silent gaps and with bounded memory.
//!
//! The readers of one caller and one resource share a [`Feed`]. Its task takes each event from the cluster at
//! once, and appends it to a ring. A reader is only a position in that ring. So a reader that stands still
//! holds up neither the cluster nor other readers, and costs no more than its connection.

mod reader;
mod ring;

use std::hash::{BuildHasher, RandomState};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use atomix::{Atomix, ClientState, Error, ResourceError, StreamEnd};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::Response;
use futures_util::{Stream, StreamExt};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::task::AbortHandle;
use tokio::time::{Instant, interval, sleep_until};
use utoipa::IntoParams;

pub(crate) use self::reader::ended_stream;
pub(crate) use self::ring::Budget;
use self::ring::Ring;
use crate::callers::Caller;
use crate::problem::{Code, Problem, Result};

/// Time between two comments on a stream without events. Proxies close silent connections.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// Readers don't learn of a shorter suspension. Each new session begins with one.
const BRIEF_SUSPENSION: Duration = Duration::from_millis(500);

/// An event of a resource.
pub(crate) struct Event {
    name: &'static str,
    /// One line of JSON. So no text of a user can end the event, or begin another.
    data: String,
}

impl Event {
    pub(crate) fn new(name: &'static str, data: &impl Serialize) -> Result<Self> {
        let data = serde_json::to_string(data).map_err(|error| Problem::new(Code::Unreadable, error))?;
        Ok(Event { name, data: in_one_line(data) })
    }
}

/// Escapes the characters of JSON at which Python ends a line. `iter_lines` of requests and httpx would cut an
/// event there.
fn in_one_line(json: String) -> String {
    ['\u{85}', '\u{2028}', '\u{2029}'].into_iter().fold(json, |json, character| {
        if json.contains(character) {
            json.replace(character, &format!("\\u{:04x}", u32::from(character)))
        } else {
            json
        }
    })
}

/// Returns the problem of a source that has ended. In an open session, only a deletion ends one without a cause.
pub(crate) fn end_of(error: impl Into<Error>) -> Problem {
    match error.into() {
        Error::StreamEnded(StreamEnd::Ended) => ResourceError::Deleted.into(),
        error => error.into(),
    }
}

/// What the events of a feed stand for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// Each is a change or a message. A new reader begins after the last one.
    Changes,
    /// Each is the whole state. A new reader begins with the last one.
    States,
}

/// The position of a reader that connects again.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub(crate) struct Resume {
    /// The `id` of the last event that you received. The stream resumes after that event if it can, and
    /// otherwise starts with a `gap` event.
    #[param(rename = "Last-Event-ID", nullable = false)]
    last: Option<String>,
}

impl<S: Send + Sync> FromRequestParts<S> for Resume {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let header = parts.headers.get("last-event-id").filter(|id| !id.is_empty());
        Ok(Resume { last: header.map(|id| String::from_utf8_lossy(id.as_bytes()).into_owned()) })
    }
}

/// Answers with a stream of events. `name` identifies resource and filter. `subscribe` runs only if the
/// caller has no feed of that name.
pub(crate) async fn stream<S>(
    caller: Caller,
    name: &str,
    (content, resume): (Content, Resume),
    subscribe: impl Future<Output = Result<S>>,
) -> Result<Response>
where
    S: Stream<Item = Result<Event>> + Send + 'static,
{
    let place = caller.shared.events.admit_reader()?;
    let client = caller.client().await?;
    let feed = match client.kept::<Feed>(name).filter(|feed| !feed.ring.lock().has_ended()) {
        // A server that is cut off must not call its ring the present, nor trust an old token.
        Some(feed) => match client.atomix.sees_all_sessions().await {
            // Servers up to 0.1.1 lack the query.
            Ok(_) | Err(Error::Resource(ResourceError::NotUnderstood { .. })) => feed,
            Err(error) => return Err(error.into()),
        },
        None => {
            caller.shared.events.admit_feed()?;
            let source = subscribe.await?;
            if client.kept::<Feed>(name).is_some_and(|feed| feed.ring.lock().has_ended()) {
                client.forget::<Feed>(name);
            }
            let ring = Ring::new(caller.shared.events.clone(), RandomState::new().hash_one(name), content);
            client.keep(name, Feed::start(ring, source, client.atomix.clone()))
        }
    };
    Ok(reader::respond(feed, resume.last.as_deref(), place, caller))
}

/// One subscription in the cluster, and its latest events.
struct Feed {
    ring: Arc<Mutex<Ring>>,
    task: AbortHandle,
}

impl Feed {
    fn start<S>(ring: Ring, source: S, atomix: Atomix) -> Self
    where
        S: Stream<Item = Result<Event>> + Send + 'static,
    {
        let ring = Arc::new(Mutex::new(ring));
        let task = tokio::spawn(fill(ring.clone(), source, atomix)).abort_handle();
        Feed { ring, task }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Appends the events of `source` until it ends.
async fn fill(ring: Arc<Mutex<Ring>>, source: impl Stream<Item = Result<Event>>, atomix: Atomix) {
    let mut states = atomix.states();
    let mut source = pin!(source);
    let mut upkeep = interval(HEARTBEAT);
    let mut report_at = None;
    states.mark_changed();
    let end = loop {
        tokio::select! {
            biased;
            Ok(()) = states.changed() => {
                if matches!(*states.borrow_and_update(), ClientState::Connected { .. }) {
                    report_at = None;
                    ring.lock().set_suspended(false);
                } else {
                    report_at.get_or_insert(Instant::now() + BRIEF_SUSPENSION);
                }
            }
            () = sleep_until(report_at.unwrap_or_else(Instant::now)), if report_at.is_some() => {
                report_at = None;
                ring.lock().set_suspended(true);
            }
            _ = upkeep.tick() => ring.lock().drop_old(),
            event = source.next() => match event {
                Some(Ok(event)) => ring.lock().push(&event),
                Some(Err(problem)) => break problem.of_read(),
                None => break Problem::new(Code::Unavailable, "the subscription has ended: reconnect to \
                    resume the stream"),
            },
        }
        // A source with many events at hand would otherwise overrun the readers on this thread.
        tokio::task::consume_budget().await;
    };
    let end = match atomix.session_end() {
        Some(cause) => Problem::new(Code::Unavailable, cause),
        None => end,
    };
    ring.lock().end(&end);
}

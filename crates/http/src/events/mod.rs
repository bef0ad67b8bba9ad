//! Streams server-sent events with bounded memory, and tells readers whenever they miss events.
//!
//! A *reader* is one open HTTP response. All readers with the same caller, resource and filter share a
//! [`Feed`], which is one subscription in the cluster. The feed's task immediately appends each event to a
//! buffer called the *ring*, and each reader only keeps a position in that ring. A stalled reader therefore
//! delays neither the cluster nor other readers, and costs little more than its connection. The exception is
//! a [`private`] stream, which has a feed to itself. A [`pulled`] stream needs no feed at all.

mod private;
mod pulled;
mod reader;
mod ring;

use std::hash::{BuildHasher, RandomState};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use atomix::{Atomix, ClientState, Error, ResourceError, StreamEnd};
use axum::extract::FromRequestParts;
use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::response::Response;
use futures_util::{Stream, StreamExt};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::task::AbortHandle;
use tokio::time::{Instant, interval, sleep_until};
use utoipa::IntoParams;

pub(crate) use self::private::private_stream;
pub(crate) use self::pulled::{Batch, pulled_stream};
pub(crate) use self::reader::ended_stream;
pub(crate) use self::ring::Budget;
use self::ring::Ring;
use crate::callers::Caller;
use crate::json::Style;
use crate::problem::{Code, Problem, Result};

/// How often an idle stream sends a comment, which keeps proxies from closing the connection.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(15);
/// How long the session behind an event stream must be suspended before the stream reports it. Shorter
/// suspensions aren't reported, because every new session starts out briefly suspended.
const BRIEF_SUSPENSION: Duration = Duration::from_millis(500);

/// An event from a resource.
pub(crate) struct Event {
    name: &'static str,
    /// The payload, as a single line of JSON. Without line breaks, user data can't end the event or inject
    /// another one.
    data: String,
    is_last: bool,
}

impl Event {
    pub(crate) fn new(name: &'static str, data: &impl Serialize) -> Result<Self> {
        let data = serde_json::to_string(data).map_err(|error| Problem::new(Code::Unreadable, error))?;
        Ok(Event { name, data: in_one_line(data), is_last: false })
    }

    /// Makes the stream close after this event, without an `end` event.
    pub(crate) fn last(self) -> Self {
        Event { is_last: true, ..self }
    }
}

/// Escapes the characters that JSON allows in strings but Python treats as line breaks. Otherwise,
/// `iter_lines` in requests and httpx would split an event at them.
fn in_one_line(json: String) -> String {
    ['\u{85}', '\u{2028}', '\u{2029}'].into_iter().fold(json, |json, character| {
        if json.contains(character) {
            json.replace(character, &format!("\\u{:04x}", u32::from(character)))
        } else {
            json
        }
    })
}

/// Converts the error that ended a subscription into a `Problem`. If a subscription ends without a cause
/// while its session is still open, the resource must have been deleted.
pub(crate) fn end_of(error: impl Into<Error>) -> Problem {
    match error.into() {
        Error::StreamEnded(StreamEnd::Ended) => ResourceError::Deleted.into(),
        error => error.into(),
    }
}

/// What a feed's events represent, which determines where a new reader starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// Each event is a change or a message. A new reader starts after the latest event.
    Changes,
    /// Each event contains the whole state. A new reader starts with the latest event.
    States,
}

/// The position from which a reconnecting reader wants to resume.
#[derive(Clone, Debug, IntoParams)]
#[into_params(parameter_in = Header)]
pub(crate) struct Resume {
    /// The `id` of the last event that you received. The stream resumes after that event if it can, and
    /// otherwise starts with a `gap` event.
    #[param(rename = "Last-Event-ID", nullable = false)]
    last: Option<String>,
}

impl Resume {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let header = headers.get("last-event-id").filter(|id| !id.is_empty());
        Resume { last: header.map(|id| String::from_utf8_lossy(id.as_bytes()).into_owned()) }
    }

    pub(crate) fn last(&self) -> Option<&str> {
        self.last.as_deref()
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Resume {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        Ok(Resume::of(&parts.headers))
    }
}

/// Responds with an event stream.
///
/// `name` identifies the resource and any filter. `subscribe` only runs if the caller has no live feed with
/// that name.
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
    // A feed stores its events as text, so readers can only share it if they use the same form of JSON.
    let name = &format!("{} {name}", if Style::current().is_response_tagged { "tagged" } else { "plain" });
    let feed = match client.feeds.get::<Feed>(name).filter(|feed| !feed.ring.lock().has_ended()) {
        // Query the cluster before reusing an existing subscription. Otherwise, a partitioned server could
        // present its buffered events as current, or accept a token that was revoked.
        Some(feed) => client.atomix.sees_all_sessions().await.map(|_| feed)?,
        None => {
            caller.shared.events.admit_feed()?;
            let source = subscribe.await?;
            if client.feeds.get::<Feed>(name).is_some_and(|feed| feed.ring.lock().has_ended()) {
                client.feeds.remove::<Feed>(name);
            }
            let ring = Ring::new(caller.shared.events.clone(), RandomState::new().hash_one(name), content);
            client.feeds.insert(name, Feed::start(ring, source, client.atomix.clone()))
        }
    };
    Ok(reader::respond(feed, resume.last.as_deref(), place, caller, None))
}

/// One subscription in the cluster, and a buffer of its recent events.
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
        let task = tokio::spawn(Style::current().scope(fill(ring.clone(), source, atomix))).abort_handle();
        Feed { ring, task }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Appends the events from `source` to the ring buffer until `source` ends. Also tracks whether the session
/// is suspended, and drops expired events.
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
                Some(Ok(event)) if event.is_last => return ring.lock().push(&event),
                Some(Ok(event)) => ring.lock().push(&event),
                Some(Err(problem)) => break problem.of_read(),
                None => break Problem::new(Code::Unavailable, "the subscription was closed: reconnect to \
                    resume the stream"),
            },
        }
        // Yield regularly. Otherwise, a burst of events could overflow the ring before the readers on this
        // thread get to run.
        tokio::task::consume_budget().await;
    };
    let end = match atomix.session_end() {
        Some(cause) => Problem::new(Code::Unavailable, cause),
        None => end,
    };
    ring.lock().end(&end);
}

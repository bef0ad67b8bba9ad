//! Produces the response body for one reader of a feed.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::http::HeaderName;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream::unfold;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Instant, sleep_until};

use super::private::Progress;
use super::ring::{Ring, end_data};
use super::{Feed, HEARTBEAT, Resume};
use crate::callers::Caller;
use crate::problem::Problem;

/// The maximum number of bytes that a reader copies from the ring at a time. Readers don't hold references to
/// events, so a stalled reader can't keep a large event in memory.
pub(super) const CHUNK_BYTES: usize = 8 << 10;
/// The first line of every stream, which tells browsers how many milliseconds to wait before reconnecting.
pub(super) const RETRY: &str = "retry: 1000\n";
/// What an idle stream sends as its heartbeat.
pub(super) const COMMENT: &[u8] = b":\n\n";
pub(super) const HEADERS: [(HeaderName, &str); 2] = [
    // Without a charset, Python's requests library decodes the text as Latin-1.
    (CONTENT_TYPE, "text/event-stream; charset=utf-8"),
    // Without this header, nginx would delay events until its buffer is full.
    (HeaderName::from_static("x-accel-buffering"), "no"),
];

/// Returns the streaming response for a new reader. `last` is the ID of the last event that the reader
/// received, if it is reconnecting.
pub(super) fn respond(
    feed: Arc<Feed>,
    last: Option<&str>,
    place: OwnedSemaphorePermit,
    caller: Caller,
    progress: Option<Progress>,
) -> Response {
    let ring = feed.ring.lock();
    let resumed = last.and_then(|id| ring.position_of(id));
    let position = resumed.unwrap_or(ring.beginning());
    let name = if last.is_some() && resumed.is_none() { "gap" } else { "ready" };
    let first = format!("{RETRY}{}", ring.text(name, "{}", position));
    let changes = ring.changes();
    drop(ring);
    let cursor = Cursor { position, offset: 0, is_suspended: false, has_ended: false };
    let is_stopping = caller.shared.is_stopping.subscribe();
    let reader =
        Reader { feed, first: Some(first), cursor, progress, changes, is_stopping, _held: (place, caller) };
    let chunks = unfold(reader, async |mut reader| Some((reader.next().await?, reader)));
    (HEADERS, Body::from_stream(chunks)).into_response()
}

/// Returns a stream that consists only of an `end` event with this problem.
///
/// The event repeats the ID that the reader sent. Some libraries forget their last ID at an event without one,
/// so their next stream would start with `ready` even though they missed events.
pub(crate) fn ended_stream(problem: &Problem, Resume { last }: Resume) -> Response {
    // A header value can't contain a line break, so the ID can't add a field to the event.
    let id = last.map(|id| format!("id: {id}\n")).unwrap_or_default();
    (HEADERS, format!("{RETRY}event: end\ndata: {}\n{id}\n", end_data(problem))).into_response()
}

struct Reader {
    feed: Arc<Feed>,
    first: Option<String>,
    cursor: Cursor,
    /// Set if the feed is private, and thus waits for this reader.
    progress: Option<Progress>,
    changes: watch::Receiver<()>,
    is_stopping: watch::Receiver<bool>,
    /// The permit that counts this reader toward the stream limit, and the reader's `Caller`. Holding the
    /// `Caller` keeps its session from being closed as idle.
    _held: (OwnedSemaphorePermit, Caller),
}

/// A reader's progress through the feed.
struct Cursor {
    position: u64,
    /// How many bytes of the event at `position` were already sent.
    offset: usize,
    is_suspended: bool,
    has_ended: bool,
}

impl Reader {
    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        if let Some(first) = self.first.take() {
            return Some(Ok(first.into()));
        }
        // Some changes produce no output, such as the end of a suspension that was too brief to report. Keep
        // one deadline for the whole call, so that they don't postpone the heartbeat.
        let heartbeat_at = Instant::now() + HEARTBEAT;
        while !self.cursor.has_ended {
            if self.cursor.offset == 0 && *self.is_stopping.borrow_and_update() {
                self.cursor.has_ended = true;
                let end = end_data(&Problem::stopping());
                return Some(Ok(self.feed.ring.lock().text("end", &end, self.cursor.position).into()));
            }
            self.changes.mark_unchanged();
            let read = self.cursor.read(&self.feed.ring.lock());
            if let Some(progress) = &self.progress {
                self.feed.ring.lock().drop_before(self.cursor.position);
                progress.send_replace(Some(self.cursor.position));
            }
            match read {
                Ok(chunk) if chunk.is_empty() => {}
                read => return Some(read.map(Bytes::from)),
            }
            tokio::select! {
                _ = self.changes.changed() => {}
                _ = self.is_stopping.changed() => {}
                () = sleep_until(heartbeat_at) => return Some(Ok(Bytes::from_static(COMMENT))),
            }
        }
        None
    }
}

impl Cursor {
    /// Returns the next bytes of the stream, which are empty if the reader is up to date.
    fn read(&mut self, ring: &Ring) -> io::Result<Vec<u8>> {
        let mut chunk = Vec::new();
        if self.position < ring.next() && ring.get(self.position).is_none() {
            if self.offset > 0 {
                // The rest of a partly sent event is gone, and the protocol can't cancel an event. Break the
                // connection, which makes the client discard the incomplete event.
                self.has_ended = true;
                return Err(io::Error::other("the client read a large event too slowly"));
            }
            self.position = ring.beginning();
            chunk.extend(ring.text("gap", "{}", self.position).bytes());
        }
        while let Some(event) = ring.get(self.position) {
            let rest = &event.as_bytes()[self.offset..];
            if chunk.len() + rest.len() > CHUNK_BYTES {
                // Only split an event if it is larger than a whole chunk.
                if chunk.is_empty() {
                    chunk.extend_from_slice(&rest[..CHUNK_BYTES]);
                    self.offset += CHUNK_BYTES;
                }
                return Ok(chunk);
            }
            chunk.extend_from_slice(rest);
            self.position += 1;
            self.offset = 0;
        }
        if ring.is_complete() {
            self.has_ended = true;
        } else if let Some(end) = ring.end_data() {
            self.has_ended = true;
            chunk.extend(ring.text("end", end, self.position).bytes());
        } else if self.is_suspended != ring.is_suspended() {
            self.is_suspended = ring.is_suspended();
            let name = if self.is_suspended { "suspended" } else { "connected" };
            chunk.extend(ring.text(name, "{}", self.position).bytes());
        }
        Ok(chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Budget, Content, Event};
    use super::*;
    use crate::Limits;

    fn ring(event_bytes: usize, content: Content) -> Ring {
        Ring::new(Arc::new(Budget::new(&Limits { event_bytes, ..Limits::default() })), 7, content)
    }

    fn cursor() -> Cursor {
        Cursor { position: 0, offset: 0, is_suspended: false, has_ended: false }
    }

    fn push(ring: &mut Ring, data: &str) {
        ring.push(&Event::new("message", &data).unwrap());
    }

    #[test]
    fn a_reader_that_is_overrun_gets_a_gap_and_then_the_present_state() {
        for (content, expected) in [
            (Content::Changes, "event: gap\ndata: {}\nid: 7-100\n\n"),
            (
                Content::States,
                "event: gap\ndata: {}\nid: 7-99\n\nevent: message\ndata: \"99\"\nid: 7-100\n\n",
            ),
        ] {
            let mut ring = ring(4_000, content);
            (0..100).for_each(|number| push(&mut ring, &number.to_string()));
            assert_eq!(String::from_utf8(cursor().read(&ring).unwrap()).unwrap(), expected);
            assert_eq!(
                ["7-0", "7-99", "7-101", "8-99"].map(|id| ring.position_of(id)),
                [None, Some(99), None, None]
            );
        }
    }

    #[test]
    fn a_large_event_arrives_whole_or_breaks_the_connection() {
        let mut ring = ring(4_000, Content::Changes);
        push(&mut ring, &"é".repeat(3 * CHUNK_BYTES));
        let (mut fast, mut slow) = (cursor(), cursor());
        let chunks = Vec::from_iter((0..8).map(|_| fast.read(&ring).unwrap()));
        assert!(chunks.iter().all(|chunk| chunk.len() <= CHUNK_BYTES));
        assert_eq!(chunks.concat(), ring.get(0).unwrap().as_bytes());
        slow.read(&ring).unwrap();
        push(&mut ring, "next");
        assert!(slow.read(&ring).is_err());
        assert!(fast.read(&ring).unwrap().ends_with(b"id: 7-2\n\n"));
    }

    #[test]
    fn a_private_ring_keeps_exactly_the_unread_events_however_small_the_budget() {
        let mut ring = ring(1, Content::Changes).for_one_reader();
        let kept = |ring: &Ring| Vec::from_iter((0..ring.next()).filter(|at| ring.get(*at).is_some()));
        (0..3).for_each(|_| push(&mut ring, "an event"));
        assert_eq!(kept(&ring), [0, 1, 2]);
        ring.drop_before(2);
        push(&mut ring, "an event");
        assert_eq!(kept(&ring), [2, 3]);
    }

    #[test]
    fn many_rings_stay_near_their_common_budget() {
        let budget = Arc::new(Budget::new(&Limits { event_bytes: 100_000, ..Limits::default() }));
        let mut rings = Vec::from_iter((0..50).map(|feed| Ring::new(budget.clone(), feed, Content::Changes)));
        for ring in &mut rings {
            (0..1_000).for_each(|_| push(ring, "an event"));
        }
        let bytes = |ring: &Ring| (0..ring.next()).filter_map(|at| ring.get(at)).map(str::len).sum::<usize>();
        assert!(rings.iter().map(bytes).sum::<usize>() <= 100_000);
    }
}

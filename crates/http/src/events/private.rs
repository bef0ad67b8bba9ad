//! Event streams that have a subscription of their own, because they start with a resource's existing data.
//!
//! A reader of such a stream must not miss an event, and the data may be much larger than a ring. The feed
//! therefore appends a small batch of events only after the reader has taken the previous batch.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use futures_util::stream::unfold;
use futures_util::{FutureExt, Stream, StreamExt};
use tokio::sync::watch;
use tokio::time::timeout;

use super::reader::CHUNK_BYTES;
use super::ring::Ring;
use super::{Content, Event, Feed, Resume, reader};
use crate::callers::Caller;
use crate::problem::{Code, Problem, Result};

/// How long a reader may take for one batch. After that, the stream ends, which frees the changes that its
/// subscription has buffered. This must be shorter than the time for which a ring keeps an event.
const STALL: Duration = Duration::from_secs(30);
/// About how many bytes an event needs in addition to its data, for its name, its ID and its place in the ring.
const FRAMING_BYTES: usize = 100;

/// Reports the position up to which a reader has taken the events, or `None` before it starts reading.
pub(super) type Progress = watch::Sender<Option<u64>>;

/// Responds with an event stream that no other reader shares. It can't be resumed, so it starts with `gap` if
/// the reader is reconnecting.
pub(crate) async fn private_stream<S>(
    caller: Caller,
    resume: Resume,
    subscribe: impl Future<Output = Result<S>>,
) -> Result<Response>
where
    S: Stream<Item = Result<Event>> + Send + 'static,
{
    let place = caller.shared.events.admit_reader()?;
    caller.shared.events.admit_feed()?;
    let atomix = caller.client().await?.atomix.clone();
    let progress = Progress::new(None);
    let source = paced(subscribe.await?, progress.subscribe());
    let ring = Ring::new(caller.shared.events.clone(), RandomState::new().hash_one(()), Content::Changes);
    let feed = Arc::new(Feed::start(ring.for_one_reader(), source, atomix));
    Ok(reader::respond(feed, resume.last.as_deref(), place, caller, Some(progress)))
}

/// Divides `source` into batches, and holds back each batch until the reader has taken all earlier events.
///
/// A batch contains the events that are ready, up to about one chunk of the response. It never waits for more.
fn paced(
    source: impl Stream<Item = Result<Event>>,
    taken: watch::Receiver<Option<u64>>,
) -> impl Stream<Item = Result<Event>> {
    let state = (Box::pin(source), taken, 0, 0);
    unfold(state, |(mut source, mut taken, appended, mut bytes_left)| async move {
        let event = if bytes_left > 0
            && let Some(ready) = source.next().now_or_never()
        {
            ready?
        } else if timeout(STALL, taken.wait_for(|taken| *taken == Some(appended))).await.is_ok() {
            bytes_left = CHUNK_BYTES;
            source.next().await?
        } else {
            Err(Problem::new(Code::Unavailable, "you read the stream too slowly: reconnect to start over"))
        };
        let bytes = event.as_ref().map_or(0, |event| event.data.len() + FRAMING_BYTES);
        let bytes_left = bytes_left.saturating_sub(bytes);
        Some((event, (source, taken, appended + 1, bytes_left)))
    })
}

#[cfg(test)]
mod tests {
    use std::iter::from_fn;
    use std::pin::pin;

    use futures_util::stream::{iter, pending, repeat_with};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn batches_wait_for_their_reader_until_it_stalls() {
        let progress = Progress::new(None);
        let text = "x".repeat(CHUNK_BYTES / 4);
        let mut events = pin!(paced(repeat_with(|| Event::new("current", &text)), progress.subscribe()));
        assert!(events.next().now_or_never().is_none());
        for position in [0, 4, 8] {
            progress.send_replace(Some(position));
            assert_eq!(from_fn(|| events.next().now_or_never()).count(), 4);
        }
        progress.send_replace(Some(11));
        assert!(matches!(events.next().await, Some(Err(problem)) if problem.code == Code::Unavailable));
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_of_tiny_events_fits_into_one_chunk() {
        let progress = Progress::new(Some(0));
        let mut events = pin!(paced(repeat_with(|| Event::new("current", &1)), progress.subscribe()));
        let batch = from_fn(|| events.next().now_or_never()).count();
        let longest = "event: current\ndata: 1\nid: ffffffffffffffff-1000000\n\n";
        assert!((2..=CHUNK_BYTES / longest.len()).contains(&batch), "{batch}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_also_stalls_on_a_batch_that_isnt_full() {
        let progress = Progress::new(Some(0));
        let source = iter([Event::new("current", &1)]).chain(pending());
        let mut events = pin!(paced(source, progress.subscribe()));
        assert!(matches!(events.next().await, Some(Ok(_))));
        assert!(matches!(events.next().await, Some(Err(problem)) if problem.code == Code::Unavailable));
    }
}

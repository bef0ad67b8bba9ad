//! Event streams that have a subscription of their own, because they start with a resource's existing data.
//!
//! A reader of such a stream must not miss an event, and the data may be much larger than a ring. The feed
//! therefore appends an event only after the reader has taken the previous one.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use futures_util::stream::unfold;
use futures_util::{Stream, StreamExt};
use tokio::sync::watch;
use tokio::time::timeout;

use super::ring::Ring;
use super::{Content, Event, Feed, Resume, reader};
use crate::callers::Caller;
use crate::problem::{Code, Problem, Result};

/// How long a reader may take for one event. After that, the stream ends, which frees the changes that its
/// subscription has buffered. This must be shorter than the time for which a ring keeps an event.
const STALL: Duration = Duration::from_secs(30);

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
    let feed = Arc::new(Feed::start(ring, source, atomix));
    Ok(reader::respond(feed, resume.last.as_deref(), place, caller, Some(progress)))
}

/// Holds back each event of `source` until the reader has taken all earlier ones.
fn paced(
    source: impl Stream<Item = Result<Event>>,
    taken: watch::Receiver<Option<u64>>,
) -> impl Stream<Item = Result<Event>> {
    unfold((Box::pin(source), taken, 0), |(mut source, mut taken, appended)| async move {
        let has_stalled = timeout(STALL, taken.wait_for(|taken| *taken == Some(appended))).await.is_err();
        let event = if has_stalled {
            Err(Problem::new(Code::Unavailable, "you read the stream too slowly: reconnect to start over"))
        } else {
            source.next().await?
        };
        Some((event, (source, taken, appended + 1)))
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use futures_util::stream::repeat_with;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn events_wait_for_their_reader_until_it_stalls() {
        let progress = Progress::new(None);
        let mut events = pin!(paced(repeat_with(|| Event::new("current", &1)), progress.subscribe()));
        for position in 0..3 {
            assert!(events.next().now_or_never().is_none());
            progress.send_replace(Some(position));
            assert!(matches!(events.next().await, Some(Ok(_))));
        }
        assert!(matches!(events.next().await, Some(Err(problem)) if problem.code == Code::Unavailable));
    }
}

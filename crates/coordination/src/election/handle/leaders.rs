//! Reads and watches the elected leader together with its data.
//!
//! The data isn't sent in an event, because the format of events can't change. Instead, a watch queries the
//! leader whenever an event reports a change (L24).

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use atomix_resource::encoding::{EncodingError, decode_value};
use atomix_resource::stream::StreamEnd;
use atomix_resource::{Bytes, Consistency, Handle, ResourceError, Resubscribing, SessionId};
use futures_core::Stream;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use crate::election::op::{Leader, ReadLeader};
use crate::election::state::Election;
use crate::token::Token;

/// An elected leader, together with the data that it attached when it became a candidate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderWithData {
    leader: Leader,
    data: Option<Bytes>,
}

impl LeaderWithData {
    /// Returns the leader's session.
    #[must_use]
    pub fn session(&self) -> SessionId {
        self.leader.session
    }

    /// Returns the epoch, which is the leader's fencing token. Every later leader gets a higher epoch.
    #[must_use]
    pub fn epoch(&self) -> Token {
        self.leader.epoch
    }

    /// Decodes and returns the leader's data, or returns `None` if the leader didn't attach any.
    ///
    /// # Errors
    /// Fails if the data can't be decoded as a `D`.
    pub fn data<D: DeserializeOwned>(&self) -> Result<Option<D>, EncodingError> {
        self.data.as_deref().map(decode_value).transpose()
    }
}

/// Submits a query for the leader and its data immediately.
pub(super) fn read(
    handle: &Handle<Election>,
) -> impl Future<Output = Result<Option<LeaderWithData>, ResourceError>> + Send + use<> {
    let answer = handle.query(&ReadLeader {}, Consistency::Linearizable);
    async move { Ok(answer.await?.1.map(|(leader, data)| LeaderWithData { leader, data })) }
}

/// Reads the leader, retrying until the read succeeds or fails permanently.
async fn read_with_retries(handle: Handle<Election>) -> Result<Option<LeaderWithData>, StreamEnd> {
    handle.retry(|| read(&handle)).await.map_err(StreamEnd::from)
}

type Reading = Pin<Box<dyn Future<Output = Result<Option<LeaderWithData>, StreamEnd>> + Send>>;

/// Watches an election, and yields the new leader and its data whenever the leader changes.
///
/// Each item shows who the leader was at some moment after the previous item. If you read slowly, the watch
/// skips leaders that have already been replaced. Dropping this value cancels the watch.
///
/// This type also implements [`Stream`]. If the stream fails, the error is its last item.
#[must_use = "dropping this value cancels the watch"]
pub struct LeaderWatch {
    handle: Handle<Election>,
    changes: Resubscribing<Option<Leader>, StreamEnd>,
    /// The read in progress, which was triggered by a change. The mutex is never locked, and exists only to
    /// make the watch `Sync`.
    reading: Mutex<Option<Reading>>,
    /// The leader that was reported most recently. The outer `Option` is `None` until the first item.
    last: Option<Option<Leader>>,
    end: Option<StreamEnd>,
}

impl LeaderWatch {
    pub(super) fn new(handle: Handle<Election>, changes: Resubscribing<Option<Leader>, StreamEnd>) -> Self {
        LeaderWatch { handle, changes, reading: Mutex::new(None), last: None, end: None }
    }

    /// Waits until the leader changes, and returns the new leader, or `None` if there is no leader. The first
    /// call returns the current leader.
    ///
    /// This method is cancel safe: dropping the future doesn't lose a change.
    ///
    /// # Errors
    /// Returns a [`StreamEnd`] if the watch can't continue, for example because the election was deleted, or
    /// because the session ended and the client won't open another one. Every later call returns the same
    /// error.
    pub async fn next(&mut self) -> Result<Option<LeaderWithData>, StreamEnd> {
        poll_fn(|cx| self.poll_leader(cx)).await
    }

    fn poll_leader(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<LeaderWithData>, StreamEnd>> {
        if let Some(end) = self.end {
            return Poll::Ready(Err(end));
        }
        self.poll_change(cx).map_err(|end| *self.end.insert(end))
    }

    // Implements L24 of protocol/locks.md.
    fn poll_change(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<LeaderWithData>, StreamEnd>> {
        loop {
            let reading = self.reading.get_mut();
            let Some(read) = reading else {
                let change = ready!(Pin::new(&mut self.changes).poll_next(cx)).ok_or(StreamEnd::Ended)??;
                if change.value().is_some_and(|leader| Some(leader) != self.last) {
                    *reading = Some(Box::pin(read_with_retries(self.handle.clone())));
                }
                continue;
            };
            let found = ready!(read.as_mut().poll(cx))?;
            *reading = None;
            let leader = found.as_ref().map(|found| found.leader);
            if self.last.replace(leader) != Some(leader) {
                return Poll::Ready(Ok(found));
            }
        }
    }
}

impl Stream for LeaderWatch {
    type Item = Result<Option<LeaderWithData>, StreamEnd>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.end.is_some() { Poll::Ready(None) } else { self.poll_leader(cx).map(Some) }
    }
}

impl fmt::Debug for LeaderWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaderWatch").field("last", &self.last).finish_non_exhaustive()
    }
}

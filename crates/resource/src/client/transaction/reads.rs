//! Performs a transaction's reads so that they all reflect one consistent state (M8).
//!
//! Each request contains the new reads, and repeats all earlier reads along with the replies that the client
//! has cached. The response contains only the replies that are new or have changed. After each response, all
//! of the cached replies therefore come from a single state. If a reply that the application has already seen
//! changes, the attempt has a conflict. The next attempt starts with the updated replies, so it doesn't need
//! to request them again.
//!
//! After a few requests, or after such a conflict, the client asks the server to keep a snapshot of the state
//! that it read. Later requests then contain only the new reads (M17). The client repeats all reads again if
//! the snapshot is lost, if a new read is for a custom resource, or if the cached replies are too large or
//! may be stale.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker, ready};

use atomix_protocol::Index;
use atomix_session::{Completion, NotDone, Outcome, SessionError};
use bytes::Bytes;

use super::draft::Draft;
use super::error::{Part, TransactionError};
use super::failures::{decision_in, error_of_cause};
use super::targets::{Lease, Request};
use crate::client::call::own_reply;
use crate::client::own_writes::{Moment, SeenRead};
use crate::error::ResourceError;
use crate::state::resource::is_user_defined;
use crate::wire::transaction::support::{Answer, Note, SupportQuery};
use crate::wire::transaction::{
    EncodedOperation, Expectation, Failure, READ_BYTES, Reading, decode_decision,
};

/// The number of requests that an attempt makes before it asks for a snapshot.
const REQUESTS_BEFORE_SNAPSHOT: u32 = 3;

/// Identifies a read by the resource's path, the query's operation number and the encoded arguments.
pub(super) type Key = (Arc<str>, u16, Bytes);

/// A read that the application requested in this attempt or the previous one.
pub(super) struct Known {
    pub(super) part: Part,
    pub(super) call: EncodedOperation,
    /// The cached reply, and an `Expectation` that the servers can use to check that the reply hasn't
    /// changed.
    reply: Option<(Bytes, Expectation)>,
    /// Whether the current attempt requested this read.
    is_wanted: bool,
    /// Whether the current attempt returned the reply to the application.
    is_seen: bool,
    /// The moment when the current attempt first polled this read and found a usable cached reply. Only set
    /// in a transaction that runs a closure.
    first_ready_at: Option<Moment>,
}

#[derive(Default)]
pub(super) struct Reads {
    /// All reads. Their cached replies always come from a single state.
    known: BTreeMap<Key, Known>,
    /// The entry number of the state that the cached replies come from.
    pub(super) index: Index,
    /// The moment when the client sent the request that produced the cached replies.
    pub(super) asked_at: Moment,
    /// Whether the cached replies may be stale, in which case the next read refreshes all of them.
    pub(super) is_old: bool,
    /// The reads to include in the next request that reads from the snapshot. Any of them that already have a
    /// reply by then are skipped.
    new: Vec<Key>,
    /// The total size of the cached replies in bytes. Discarded replies still count until a request that
    /// repeats all reads gets its response.
    bytes: usize,
    /// The number of requests in this attempt, not counting those that read from an existing snapshot.
    requests: u32,
    /// The extra information about snapshots and reservations that the server attached to its latest
    /// response. `None` if the server doesn't support them.
    pub(super) note: Option<Note>,
    /// The server's snapshot of the state that the cached replies come from.
    pub(super) snapshot: Option<Lease>,
    snapshot_policy: SnapshotPolicy,
    request: Option<(Completion, PendingRead)>,
    /// The tasks that are waiting for `request`. Any of them can process the response, so a read that is no
    /// longer being polled doesn't delay the others.
    waiters: Arc<Waiters>,
}

/// Determines when a transaction asks the server for a read snapshot.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum SnapshotPolicy {
    #[default]
    AfterSomeRequests,
    /// Ask with the next request, because a read already had a conflict.
    AtOnce,
    /// Don't ask again. This is used once a transaction that runs without a closure has lost its snapshot.
    Never,
}

/// Describes the read request that is in flight.
struct PendingRead {
    /// The reads in the request, in order.
    keys: Vec<Key>,
    /// The moment just before the request was sent, or `None` if the request reads from the snapshot.
    at: Option<Moment>,
    /// Whether the request is a [`SupportQuery`], which older servers don't understand.
    needs_support: bool,
}

#[derive(Default)]
struct Waiters(Mutex<Vec<Waker>>);

impl Waiters {
    fn add(&self, waker: &Waker) {
        let mut wakers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !wakers.last().is_some_and(|last| last.will_wake(waker)) {
            wakers.push(waker.clone());
        }
    }
}

impl Wake for Waiters {
    fn wake(self: Arc<Self>) {
        let wakers = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl Reads {
    pub(super) fn len(&self) -> usize {
        self.known.len()
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        self.known.contains_key(key)
    }

    /// Records that the application requested a read. Unless its reply is cached, the next request includes
    /// it.
    pub(super) fn want(&mut self, key: Key, part: Part, call: EncodedOperation) {
        let new = || Known {
            part: part.clone(),
            call,
            reply: None,
            is_wanted: true,
            is_seen: false,
            first_ready_at: None,
        };
        if self.snapshot.is_some() || self.request.is_some() {
            self.new.push(key.clone());
        }
        let known = self.known.entry(key).or_insert_with(new);
        if !std::mem::replace(&mut known.is_wanted, true) {
            known.part = part;
        }
    }

    /// Returns the reads whose replies the application has seen. Each comes with an `Expectation` for
    /// checking that its reply hasn't changed.
    pub(super) fn seen(&self) -> impl Iterator<Item = (&Known, &Expectation)> {
        let seen = self.known.values().filter(|known| known.is_seen);
        seen.filter_map(|known| Some((known, &known.reply.as_ref()?.1)))
    }

    /// Returns the encoded queries of all reads.
    pub(super) fn calls(&self) -> impl Iterator<Item = &EncodedOperation> {
        self.known.values().map(|known| &known.call)
    }

    /// Wakes all tasks that are waiting for a read.
    pub(super) fn wake(&self) {
        self.waiters.clone().wake();
    }

    /// Removes the reads that were carried over from the previous attempt but that this one hasn't requested.
    pub(super) fn forget_unwanted(&mut self) {
        self.known.retain(|_, known| known.is_wanted);
    }

    /// Prepares for the next attempt. Keeps the replies to this attempt's reads, because the next attempt
    /// will probably repeat them.
    pub(super) fn for_next_attempt(mut self) -> Self {
        self.known.retain(|_, known| {
            known.is_seen = false;
            known.first_ready_at = None;
            std::mem::take(&mut known.is_wanted) && known.reply.is_some()
        });
        Reads { request: None, new: Vec::new(), requests: 0, waiters: Arc::default(), ..self }
    }
}

impl Draft {
    /// Polls for the reply to a read that was registered with `Reads::want`. Sends a request if no usable
    /// reply is cached.
    pub(super) fn poll_reply(
        &mut self,
        key: &Key,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Bytes, TransactionError>> {
        loop {
            match (&self.error, &self.runner) {
                // Stay pending, and wake the task that runs the closure so that it drops the closure's
                // future. That way, the application never has to handle a conflict itself.
                (Some(TransactionError::Conflict(_)), Some(runner)) => {
                    self.reads.waiters.add(cx.waker());
                    runner.wake_by_ref();
                    return Poll::Pending;
                }
                (Some(error), _) => return Poll::Ready(Err(error.clone())),
                (None, _) => {}
            }
            if !self.reads.is_old
                && let Some(reply) = self.show_reply(key)
            {
                return Poll::Ready(reply);
            }
            if let Err(error) = ready!(self.poll_answer(cx)) {
                self.fail(error);
            }
        }
    }

    /// Returns a read's cached reply, and marks it as seen by the application. Returns `None` if a request is
    /// needed first.
    fn show_reply(&mut self, key: &Key) -> Option<Result<Bytes, TransactionError>> {
        let Known { call, reply, is_seen, part, first_ready_at, .. } = self.reads.known.get_mut(key)?;
        let target = self.targets.of(call);
        let reply = own_reply(&reply.as_ref()?.0, target.kind, call.operation.number);
        if !*is_seen && let Some(closure) = self.closure.upgrade() {
            let keys = (target.keys_read)(call.operation.number, &call.body, reply.as_deref().ok());
            let asked_at = self.reads.asked_at;
            let read = SeenRead { place: target.place(), keys, asked_at, part: Some(part.clone()) };
            // The reply may come from the previous attempt, and the closure may have written the key since
            // then. Refresh the reply only once, because a task that keeps writing could otherwise delay the
            // read forever.
            if asked_at < *first_ready_at.get_or_insert_with(Moment::now) && closure.has_outdated(&read) {
                return None;
            }
            closure.add_read(read);
        }
        *is_seen = true;
        Some(reply.map_err(|error| TransactionError::Failed(part.clone(), error)))
    }

    /// Submits a request for only the new reads, if the snapshot can serve them.
    fn ask_snapshot(&mut self) -> Option<(Completion, PendingRead)> {
        let Reads { known, new, snapshot, is_old, bytes, .. } = &mut self.reads;
        let snapshot = snapshot.as_ref().filter(|_| !*is_old && *bytes <= READ_BYTES)?.id;
        let mut keys = std::mem::take(new);
        keys.sort_unstable();
        keys.dedup();
        keys.retain(|key| known.get(key).is_some_and(|known| known.reply.is_none()));
        let reads = Vec::from_iter(keys.iter().filter_map(|key| Some(known.get(key)?.call.clone())));
        if reads.is_empty() || reads.iter().any(|read| is_user_defined(self.targets.of(read).kind)) {
            return None;
        }
        // Outside a closure, the client doesn't track the application's own writes, so a stale snapshot could
        // hide them. In that case, require that the snapshot is still current.
        let query = SupportQuery::ReadSnapshot { snapshot, reads, must_be_current: self.runner.is_none() };
        let completion = self.targets.submit(Request::Support(query), self.bytes);
        Some((completion, PendingRead { keys, at: None, needs_support: true }))
    }

    /// Submits a request that runs all reads against the current state.
    fn ask_all(&mut self) -> (Completion, PendingRead) {
        let reads = &mut self.reads;
        reads.snapshot = None;
        reads.new.clear();
        reads.requests += 1;
        let read = |known: &Known| (known.call.clone(), known.reply.as_ref().map(|(_, same)| same.clone()));
        let reading = Reading { conditions: Vec::new(), reads: reads.known.values().map(read).collect() };
        let takes_snapshot = reads.note.is_some()
            && match reads.snapshot_policy {
                SnapshotPolicy::AfterSomeRequests => reads.requests > REQUESTS_BEFORE_SNAPSHOT,
                SnapshotPolicy::AtOnce => true,
                SnapshotPolicy::Never => false,
            };
        let request = if takes_snapshot {
            Request::Support(SupportQuery::TakeSnapshot(reading))
        } else {
            Request::Reading(reading)
        };
        let asked = PendingRead {
            keys: reads.known.keys().cloned().collect(),
            at: Some(Moment::now()),
            needs_support: takes_snapshot,
        };
        (self.targets.submit(request, self.bytes), asked)
    }

    /// Polls for the next response and stores its replies. Sends a request first if none is in flight.
    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TransactionError>> {
        let request = self.reads.request.take().or_else(|| self.ask_snapshot());
        let (mut completion, asked) = request.unwrap_or_else(|| self.ask_all());
        self.reads.waiters.add(cx.waker());
        let all = Waker::from(self.reads.waiters.clone());
        let Poll::Ready(outcome) = Pin::new(&mut completion).poll(&mut Context::from_waker(&all)) else {
            self.reads.request = Some((completion, asked));
            return Poll::Pending;
        };
        // Wake the other readers, because we may have taken the response before its arrival woke them.
        all.wake();
        Poll::Ready(self.take_answer(outcome, &asked))
    }

    fn take_answer(
        &mut self,
        outcome: Result<Outcome, SessionError>,
        asked: &PendingRead,
    ) -> Result<(), TransactionError> {
        let reads = &mut self.reads;
        if let Ok(Outcome { body, .. }) = &outcome
            && asked.needs_support
            && decode_decision(body).is_none()
        {
            // The snapshot was lost, or the server doesn't support snapshots. The next request will include
            // all reads.
            reads.snapshot = None;
            reads.note.take_if(|_| Answer::decode(body).is_none());
            if self.runner.is_none() {
                reads.snapshot_policy = SnapshotPolicy::Never;
            }
            return Ok(());
        }
        if asked.needs_support && outcome == Err(SessionError::NotDone(NotDone::Forbidden)) {
            // If the cluster has ACL rules, a server without snapshot support rejects the unknown query as
            // forbidden. Retry with a plain read, which shows whether a permission is really missing.
            (reads.snapshot, reads.note) = (None, None);
            return Ok(());
        }
        let parts = asked.keys.iter().filter_map(|key| reads.known.get(key)).map(|known| &known.part);
        let answer = decision_in(outcome, &self.targets, parts.clone(), &[]).and_then(|(index, decision)| {
            let error = |Failure { position, cause }| error_of_cause(parts.clone().nth(position), &cause);
            Ok((index, decision.map_err(error)?))
        });
        let (index, replies) = match answer {
            Ok(answer) => answer,
            // The request included reads that were carried over from the previous attempt. They may have
            // pushed it over a limit, so retry without them.
            Err(
                TransactionError::Failed(..)
                | TransactionError::Resource(ResourceError::NotDone(NotDone::TooLarge)),
            ) if asked.keys.iter().any(|key| reads.known.get(key).is_none_or(|known| !known.is_wanted)) => {
                reads.forget_unwanted();
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let mut replies = replies.into_iter();
        let conflict = reads.take_replies(&asked.keys, &mut replies);
        if let Some(asked_at) = asked.at {
            reads.known.retain(|_, known| known.is_wanted || known.reply.is_some());
            reads.bytes = reads.known.values().filter_map(|known| Some(known.reply.as_ref()?.0.len())).sum();
            reads.index = index;
            reads.asked_at = asked_at;
            reads.is_old = false;
            reads.note = replies.next().flatten().and_then(|note| Note::decode(&note));
            let snapshot = reads.note.and_then(|note| note.snapshot).zip(self.targets.session());
            reads.snapshot = snapshot.map(|(id, session)| Lease { id, session });
        }
        let Some(part) = conflict else { return Ok(()) };
        reads.snapshot_policy = SnapshotPolicy::AtOnce;
        Err(TransactionError::Conflict(part))
    }
}

impl Reads {
    /// Stores the new and changed replies for `keys`. Returns the first read whose reply changed after the
    /// application saw it.
    fn take_replies(&mut self, keys: &[Key], replies: impl Iterator<Item = Option<Bytes>>) -> Option<Part> {
        let mut conflict = None;
        for (key, reply) in keys.iter().zip(replies) {
            let Some((known, reply)) = self.known.get_mut(key).zip(reply) else { continue };
            self.bytes += reply.len();
            // The server sends an empty reply if the changed reply didn't fit in the response.
            known.reply = (!reply.is_empty()).then(|| (reply.clone(), Expectation::same(&reply)));
            if reply.is_empty() {
                self.new.push(key.clone());
            }
            if known.is_seen {
                conflict.get_or_insert_with(|| known.part.clone());
            }
        }
        conflict
    }
}

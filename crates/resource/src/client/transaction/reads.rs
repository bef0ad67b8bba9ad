//! Runs on clients: the reads of a transaction, which all show one point in time (M8).
//!
//! Each request has the new reads, and repeats all earlier ones with the replies that the client knows. The
//! answer has the replies that differ. So after each answer, the client has all replies of one state. If the
//! program has seen a reply that has changed, the attempt has a conflict. The next attempt begins with the
//! new replies, and so needs no request for them.
//!
//! After a few requests, or after such a conflict, the server keeps the state of its answer as a snapshot.
//! Further requests have only the new reads, until that snapshot is lost (M17).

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

/// Requests of one attempt after which it asks for a snapshot.
const REQUESTS_BEFORE_SNAPSHOT: u32 = 3;

/// Identifies a read: the path, and the number and the arguments of the query.
pub(super) type Key = (Arc<str>, u16, Bytes);

/// A read that the program has asked for, in this attempt or in the last one.
pub(super) struct Known {
    pub(super) part: Part,
    pub(super) call: EncodedOperation,
    /// The reply, with the expectation that it stays the same.
    reply: Option<(Bytes, Expectation)>,
    /// Whether this attempt has asked for the read.
    is_wanted: bool,
    /// Whether this attempt has given the reply to the program.
    is_seen: bool,
    /// When this attempt first had a reply for the program.
    first_ready_at: Option<Moment>,
}

#[derive(Default)]
pub(super) struct Reads {
    /// Invariant: all replies are of one state.
    known: BTreeMap<Key, Known>,
    /// Index of that state.
    pub(super) index: Index,
    /// When the client asked for that state.
    pub(super) asked_at: Moment,
    /// Whether that state is known to be out of date. The next read then asks for all replies again.
    pub(super) is_old: bool,
    /// The reads that were asked for since the last request, and have no reply.
    new: Vec<Key>,
    /// Bytes of all replies.
    bytes: usize,
    /// Number of requests of this attempt.
    requests: u32,
    /// The server's note in the last answer. `None` if the server has no snapshots and no turns.
    pub(super) note: Option<Note>,
    /// The server's snapshot of that state.
    pub(super) snapshot: Option<Lease>,
    snapshot_policy: SnapshotPolicy,
    request: Option<(Completion, PendingRead)>,
    /// The tasks that wait for it. Any of them takes the answer, so a read that is not polled delays no
    /// other.
    waiters: Arc<Waiters>,
}

/// When a transaction asks for a snapshot.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum SnapshotPolicy {
    #[default]
    AfterSomeRequests,
    /// A read has had a conflict.
    AtOnce,
    /// Snapshots don't help this transaction.
    Never,
}

/// What the request that is in progress has asked for.
struct PendingRead {
    /// Its reads, in order.
    keys: Vec<Key>,
    /// The moment before it was sent. `None` if it reads from the snapshot.
    at: Option<Moment>,
    /// Whether it is a [`SupportQuery`].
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

    /// Notes that the program asks for a read. The next request has it.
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

    /// Returns the reads that the program has seen, each with the expectation that its reply stays.
    pub(super) fn seen(&self) -> impl Iterator<Item = (&Known, &Expectation)> {
        let seen = self.known.values().filter(|known| known.is_seen);
        seen.filter_map(|known| Some((known, &known.reply.as_ref()?.1)))
    }

    /// Returns the calls of all reads.
    pub(super) fn calls(&self) -> impl Iterator<Item = &EncodedOperation> {
        self.known.values().map(|known| &known.call)
    }

    /// Wakes all reads that wait.
    pub(super) fn wake(&self) {
        self.waiters.clone().wake();
    }

    /// Forgets the reads that only the last attempt has asked for.
    pub(super) fn forget_unwanted(&mut self) {
        self.known.retain(|_, known| known.is_wanted);
    }

    /// Keeps the reads that this attempt has asked for, because the next one will probably do the same.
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
    /// Returns the reply of a read that was asked for. Requests it, if no earlier answer has had it.
    pub(super) fn poll_reply(
        &mut self,
        key: &Key,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Bytes, TransactionError>> {
        loop {
            match (&self.error, &self.runner) {
                // The runner drops the closure's future, so the program never has to handle a conflict.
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

    /// Returns the known reply of a read, and notes that the program has seen it. `None` if it needs a
    /// request.
    fn show_reply(&mut self, key: &Key) -> Option<Result<Bytes, TransactionError>> {
        let Known { call, reply, is_seen, part, first_ready_at, .. } = self.reads.known.get_mut(key)?;
        let target = self.targets.of(call);
        let reply = own_reply(&reply.as_ref()?.0, target.kind, call.operation.number);
        if !*is_seen && let Some(closure) = self.closure.upgrade() {
            let keys = (target.keys_read)(call.operation.number, &call.body, reply.as_deref().ok());
            let asked_at = self.reads.asked_at;
            let read = SeenRead { place: target.place(), keys, asked_at, part: Some(part.clone()) };
            // The reply may be from the last attempt, and the closure may have written the key since.
            // One further request is enough, or a task that keeps writing would delay the read for ever.
            if asked_at < *first_ready_at.get_or_insert_with(Moment::now) && closure.has_outdated(&read) {
                return None;
            }
            closure.add_read(read);
        }
        *is_seen = true;
        Some(reply.map_err(|error| TransactionError::Failed(part.clone(), error)))
    }

    /// Submits a request for the new reads alone, if the snapshot can answer them.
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
        // Only a closure's own writes are followed. Other programs could miss theirs in an old snapshot.
        let query = SupportQuery::ReadSnapshot { snapshot, reads, must_be_current: self.runner.is_none() };
        let completion = self.targets.submit(Request::Support(query), self.bytes);
        Some((completion, PendingRead { keys, at: None, needs_support: true }))
    }

    /// Submits a request for all reads in the current state.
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

    /// Waits for the next answer, and takes its replies.
    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TransactionError>> {
        let request = self.reads.request.take().or_else(|| self.ask_snapshot());
        let (mut completion, asked) = request.unwrap_or_else(|| self.ask_all());
        self.reads.waiters.add(cx.waker());
        let all = Waker::from(self.reads.waiters.clone());
        let Poll::Ready(outcome) = Pin::new(&mut completion).poll(&mut Context::from_waker(&all)) else {
            self.reads.request = Some((completion, asked));
            return Poll::Pending;
        };
        // The answer may have arrived before the other tasks were woken.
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
            // The snapshot is lost, or the server has none. The next request has all reads.
            reads.snapshot = None;
            reads.note.take_if(|_| Answer::decode(body).is_none());
            if self.runner.is_none() {
                reads.snapshot_policy = SnapshotPolicy::Never;
            }
            return Ok(());
        }
        if asked.needs_support && outcome == Err(SessionError::NotDone(NotDone::Forbidden)) {
            // Under rules, a server without snapshots refuses what it does not know. A plain read tells the truth.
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
            // The reads of the last attempt may have exceeded a limit. The next request is without them.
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
    /// Stores the replies of these reads. Returns the first one that the program has seen with another reply.
    fn take_replies(&mut self, keys: &[Key], replies: impl Iterator<Item = Option<Bytes>>) -> Option<Part> {
        let mut conflict = None;
        for (key, reply) in keys.iter().zip(replies) {
            let Some((known, reply)) = self.known.get_mut(key).zip(reply) else { continue };
            self.bytes += reply.len();
            // A changed reply for which the answer had no room is empty.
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

//! Runs on clients: the reads of a transaction, which all show one point in time (M8).
//!
//! Each request has the new reads, and repeats all earlier ones with the replies that the client knows. The
//! answer has the replies that differ. So after each answer, the client has all replies of one state. If the
//! program has seen a reply that has changed, the attempt has a conflict. The next attempt begins with the
//! new replies, and so needs no request for them.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker, ready};

use atomix_protocol::Index;
use atomix_session::{Completion, NotDone};
use bytes::Bytes;

use super::draft::{Draft, SharedDraft};
use super::error::{Part, TransactionError};
use super::failures::{decision_in, error_of_cause};
use super::targets::Request;
use super::wire::{Call, Expectation, Failure, Reading};
use crate::client::call::own_reply;
use crate::encoding::EncodingError;
use crate::error::ResourceError;
use crate::own_writes::{Moment, SeenRead};

/// Identifies a read: the path, and the number and the arguments of the query.
pub(super) type Key = (Arc<str>, u16, Bytes);

/// A read that the program has asked for, in this attempt or in the last one.
pub(super) struct Known {
    pub(super) part: Part,
    pub(super) call: Call,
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
    /// The request that is under way, with its reads in order, and the moment before it was sent.
    request: Option<(Completion, Vec<Key>, Moment)>,
    /// The tasks that wait for it. Any of them takes the answer, so a read that is not polled delays no
    /// other.
    waiters: Arc<Waiters>,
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
    pub(super) fn want(&mut self, key: Key, part: Part, call: Call) {
        let new = || Known {
            part: part.clone(),
            call,
            reply: None,
            is_wanted: true,
            is_seen: false,
            first_ready_at: None,
        };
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
        Reads { request: None, waiters: Arc::default(), ..self }
    }
}

impl Draft {
    /// Returns the reply of a read that was asked for. Requests it, if no earlier answer has had it.
    fn poll_reply(&mut self, key: &Key, cx: &mut Context<'_>) -> Poll<Result<Bytes, TransactionError>> {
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

    /// Waits for the next answer, and takes its replies.
    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TransactionError>> {
        let Reads { known, request, waiters, .. } = &mut self.reads;
        let (completion, ..) = request.get_or_insert_with(|| {
            let read =
                |known: &Known| (known.call.clone(), known.reply.as_ref().map(|(_, same)| same.clone()));
            let reading = Reading { conditions: Vec::new(), reads: known.values().map(read).collect() };
            let asked_at = Moment::now();
            let completion = self.targets.submit(Request::Reading(reading), self.bytes);
            (completion, known.keys().cloned().collect(), asked_at)
        });
        waiters.add(cx.waker());
        let all = Waker::from(waiters.clone());
        let outcome = ready!(Pin::new(completion).poll(&mut Context::from_waker(&all)));
        // The answer may have arrived before the other tasks were woken.
        all.wake();
        let (keys, asked_at) = request.take().map(|(_, keys, asked_at)| (keys, asked_at)).unwrap_or_default();

        let parts = keys.iter().filter_map(|key| known.get(key)).map(|known| &known.part);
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
            ) if keys.iter().any(|key| known.get(key).is_none_or(|known| !known.is_wanted)) => {
                self.reads.forget_unwanted();
                return Poll::Ready(Ok(()));
            }
            Err(error) => return Poll::Ready(Err(error)),
        };
        let mut conflict = None;
        for (key, reply) in keys.iter().zip(replies) {
            if let Some((known, reply)) = known.get_mut(key).zip(reply) {
                // A changed reply for which the answer had no room is empty.
                known.reply = (!reply.is_empty()).then(|| (reply.clone(), Expectation::same(&reply)));
                if known.is_seen {
                    conflict.get_or_insert_with(|| known.part.clone());
                }
            }
        }
        known.retain(|_, known| known.is_wanted || known.reply.is_some());
        self.reads.index = index;
        self.reads.asked_at = asked_at;
        self.reads.is_old = false;
        Poll::Ready(conflict.map_or(Ok(()), |part| Err(TransactionError::Conflict(part))))
    }
}

/// A read of a transaction. All reads that were begun before one of them is polled share one request.
#[must_use = "a read counts only when it is awaited"]
pub struct Read<T> {
    pub(super) draft: SharedDraft,
    pub(super) part: Part,
    pub(super) key: Result<Key, TransactionError>,
    pub(super) decode: fn(&[u8]) -> Result<T, EncodingError>,
}

impl<T> Read<T> {
    /// Waits for the reply, and converts it. An error of `convert` names this part.
    ///
    /// # Errors
    /// As awaiting the read, and those of `convert`.
    pub async fn and_then<U, E: fmt::Display>(
        self,
        convert: impl FnOnce(T) -> Result<U, E>,
    ) -> Result<U, TransactionError> {
        let part = self.part.clone();
        convert(self.await?).map_err(|error| TransactionError::declined(part, error))
    }
}

impl<T> Future for Read<T> {
    type Output = Result<T, TransactionError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let key = self.key.as_ref().map_err(Clone::clone)?;
        let reply = ready!(self.draft.lock().poll_reply(key, cx))?;
        let unreadable = |error| {
            TransactionError::declined(self.part.clone(), format!("its reply can't be read: {error}"))
        };
        Poll::Ready((self.decode)(&reply).map_err(unreadable))
    }
}

impl<T> fmt::Debug for Read<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Read").field(&self.part).finish()
    }
}

//! Handles for using queues, task queues and tasks in progress within a transaction.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};

use atomix_resource::delegation::REQUEST;
use atomix_resource::encoding::{EncodingError, decode_value};
use atomix_resource::transaction::{Deferred, Scope};
use atomix_resource::{Handle, Index, Reason, ResourceError, Sequence, Transaction, TransactionError};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::capacity::{Demand, Oversized};
use super::tasks::TaskOptions;
use super::traces::Submission;
use super::worker::room::note_submission;
use super::worker::{EncodedResult, encode_result};
use super::{encoded, read};
use crate::queue::error::QueueError;
use crate::queue::op::{
    AbortWithin, Add, AddKept, Cancel, Complete, DiscardWithin, Done, Dropped, Enqueue, FinishStep, Inspect,
    Peek, Pop, Rejected, Selector, StepRefusal, Submitted,
};
use crate::queue::state::Queue;

/// A handle for reading and changing a queue as part of a [transaction](atomix_resource::transaction).
///
/// Within a transaction, you must read the queue before you change it. For example, `len` fails if you call
/// it after `push`.
pub struct QueueWithin<'a, T> {
    pub(super) scope: Scope<'a, Queue>,
    pub(super) queue: &'a Handle<Queue>,
    pub(super) types: PhantomData<fn() -> T>,
}

impl<T: Serialize + DeserializeOwned> QueueWithin<'_, T> {
    /// Returns the first item without removing it, or `None` if no item is available.
    pub fn peek(&self) -> impl Future<Output = Result<Option<T>, TransactionError>> + Send + use<T> {
        self.scope.read("peek", &Peek {}).and_then_keeping(|item| item.as_ref().map(read).transpose())
    }

    /// Returns the number of waiting items. Items that are taken or dead aren't counted.
    pub fn len(&self) -> impl Future<Output = Result<u64, TransactionError>> + Send + use<T> {
        let inspection = self.scope.read("len", &Inspect {});
        async move { Ok(inspection.await?.ready) }
    }

    /// Returns `true` if no items are waiting.
    pub fn is_empty(&self) -> impl Future<Output = Result<bool, TransactionError>> + Send + use<T> {
        let len = self.len();
        async move { Ok(len.await? == 0) }
    }

    /// Adds an item to the back of the queue when the transaction commits. If the queue is full, the whole
    /// transaction is rejected.
    pub fn push<Q>(&self, item: &Q) -> &Self
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.enqueue("push", item, TaskOptions::new(), None);
        self
    }

    /// Removes the first item, if there is one, when the transaction commits. You can get the item from the
    /// returned [`Deferred`] after the commit.
    pub fn pop(&self) -> Deferred<Option<T>>
    where
        T: 'static,
    {
        change_demand(&self.scope, self.queue, Demand::pop);
        self.scope.effect("pop", &Pop {}).and_then(|item| item.map(|item| decode_value(&item)).transpose())
    }

    /// Adds an item when the transaction commits.
    ///
    /// This method can't use `Push`. In a queue that isn't extended, `Push` uses the entry number as the
    /// item's ID, and all operations in a transaction have the same index.
    fn enqueue<Q: Serialize + ?Sized>(
        &self,
        method: &'static str,
        value: &Q,
        options: TaskOptions,
        submission: Option<Submission>,
    ) -> Deferred<Submitted> {
        let task = encoded::<T, Q>(self.queue, value).and_then(|value| {
            options.for_value(value).map_err(|error| ResourceError::with_effect_of(&error))
        });
        let submission = submission.filter(Submission::has_headers);
        let traced = submission.zip(task.as_ref().ok()).map(|(it, task)| it.with_headers(task.clone()));
        if let Ok((task, _)) = &task {
            change_demand(&self.scope, self.queue, |demand| demand.add(task));
            note_submission();
        }
        let explain = |rejected: &dyn Fn() -> Option<Rejected>| {
            rejected().map(|rejected| Reason::keeping(rejected.to_string(), QueueError::from(rejected)))
        };
        let all = match task {
            Ok((task, extras)) if extras.is_empty() => {
                self.scope.explained_effect(method, &Enqueue { tasks: vec![task] }, explain)
            }
            Ok(task) if task.1.keep_ms > 0 => {
                self.scope.explained_effect(method, &AddKept::of(vec![task]), explain)
            }
            Ok(task) => self.scope.explained_effect(method, &Add { tasks: vec![task] }, explain),
            Err(error) => self.scope.fail_effect(method, error),
        };
        match traced {
            Some(task) if task.1.keep_ms > 0 => self.scope.prefer(&all, &AddKept::of(vec![task])),
            Some(task) => self.scope.prefer(&all, &Add { tasks: vec![task] }),
            None => {}
        }
        all.and_then(|mut all| {
            all.pop().ok_or_else(|| EncodingError::new("the reply doesn't contain a task ID"))
        })
    }
}

/// Updates the count of tasks that the transaction adds to `queue`. If the queue rejects the transaction
/// because it is full, we use this count to tell the user whether the tasks could ever fit.
fn change_demand(scope: &Scope<'_, Queue>, queue: &Handle<Queue>, change: impl FnOnce(&mut Demand)) {
    let (places, competes) = scope.local(|demand: &mut Demand| {
        change(demand);
        (demand.task_count(), demand.competes_with_handler(queue))
    });
    let queue = queue.clone();
    scope.diagnose_with(move |refusal| {
        let queue = (refusal.error() == Some(Rejected::Full)).then(|| queue.clone());
        Box::pin(async move { Some(Oversized::check(&queue?, places, competes).await?.to_string()) })
    });
}

/// A handle for submitting and canceling tasks as part of a [transaction](atomix_resource::transaction).
#[derive(Debug)]
pub struct TaskQueueWithin<'a, T>(pub(super) QueueWithin<'a, T>);

impl<T: Serialize + DeserializeOwned> TaskQueueWithin<'_, T> {
    /// Submits a task when the transaction commits. If the queue is full, the whole transaction is rejected.
    pub fn submit<Q>(&self, task: &Q) -> Deferred<Submitted>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.enqueue("submit", task, TaskOptions::new(), Some(Submission::start(self.0.queue)))
    }

    /// Submits a task with the given options when the transaction commits.
    ///
    /// If another task with the same deduplication key is waiting or in progress, the transaction still
    /// commits, but the task isn't added.
    ///
    /// A task that this transaction [completes](TakenWithin::done) no longer holds its key or counts toward
    /// the queue's capacity. A handler can therefore complete its task and submit a successor with the same
    /// key, even if the queue is full.
    pub fn submit_with<Q>(&self, task: &Q, options: TaskOptions) -> Deferred<Submitted>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.enqueue("submit_with", task, options, Some(Submission::start(self.0.queue)))
    }

    /// Cancels the waiting task with the given ID when the transaction commits. The result is `false` if the
    /// task is in progress, dead or no longer in the queue.
    pub fn cancel(&self, id: Index) -> Deferred<bool> {
        self.0.scope.effect("cancel", &Cancel { task: Selector::Id(id) })
    }

    /// Cancels the waiting task with the given deduplication key when the transaction commits. The result is
    /// `false` if no task with that key is waiting.
    pub fn cancel_by_key(&self, key: &str) -> Deferred<bool> {
        change_demand(&self.0.scope, self.0.queue, |demand| demand.cancel_by_key(key));
        self.0.scope.effect("cancel_by_key", &Cancel { task: Selector::Key(key.into()) })
    }

    /// [Aborts](crate::DistributedTaskQueue::abort) the task with the given ID when the transaction commits. The
    /// result is `false` if the task is dead or no longer in the queue.
    ///
    /// The commit fails until the cluster has finished upgrading to version 0.3.0. The same goes for
    /// `abort_by_key` and `discard`.
    pub fn abort(&self, id: Index) -> Deferred<bool> {
        self.0.scope.effect("abort", &AbortWithin { task: Selector::Id(id) })
    }

    /// [Aborts](crate::DistributedTaskQueue::abort_by_key) the task with the given deduplication key when the
    /// transaction commits. The result is `false` if no task with that key is waiting or in progress.
    pub fn abort_by_key(&self, key: &str) -> Deferred<bool> {
        change_demand(&self.0.scope, self.0.queue, |demand| demand.cancel_by_key(key));
        self.0.scope.effect("abort_by_key", &AbortWithin { task: Selector::Key(key.into()) })
    }

    /// [Discards](crate::DistributedTaskQueue::discard) the dead task with the given ID when the transaction
    /// commits. The result is `false` if there is no such task, or if it still needs undoing.
    pub fn discard(&self, id: Index) -> Deferred<bool> {
        self.0.scope.effect("discard", &DiscardWithin { item: id })
    }

    /// Completes the task with the fencing token `token` when the transaction commits. The HTTP gateway uses
    /// this method for tasks that its callers hold.
    ///
    /// This is the gateway's equivalent of [`TakenWithin::done`]. You can't use both methods in one
    /// transaction.
    #[doc(hidden)]
    pub fn done_for_caller(&self, token: Index) {
        self.complete_for_caller(token, None);
    }

    /// Like `done_for_caller`, but also reports the task's encoded result.
    #[doc(hidden)]
    pub fn done_with_for_caller(&self, token: Index, result: Result<Bytes, Dropped>) {
        self.complete_for_caller(token, Some(result.and_then(Dropped::check)));
    }

    fn complete_for_caller(&self, token: Index, result: Option<EncodedResult>) {
        const LOST: &str = "no HTTP API session holds a task with this token";
        self.0.scope.act_for_delegated(token);
        drop(complete(&self.0.scope, REQUEST, result, LOST));
    }

    /// Stores the encoded output of a step when the transaction commits. This is the gateway's equivalent of
    /// [`StepWithin::done`](crate::queue::StepWithin::done).
    #[doc(hidden)]
    pub fn finish_step_for_caller(&self, token: Index, name: &str, output: Bytes) {
        drop(finish_step(&self.0.scope, token, name, output, Arc::default()));
    }
}

/// Adds the write that completes a task. The commit leaves out a result for which there is no space, or which
/// the cluster doesn't understand yet.
fn complete(
    scope: &Scope<'_, Queue>,
    request: Sequence,
    result: Option<EncodedResult>,
    lost: &'static str,
) -> Deferred<bool> {
    let Some(result) = result else { return scope.sure_effect("done", &Done { request }, lost) };
    let dropped = result.as_ref().err().copied().unwrap_or(Dropped::NoRoom);
    let done = scope.sure_effect("done", &Complete { request, result: Err(dropped) }, lost);
    if result.is_ok() {
        scope.prefer_within_quota(&done, &Complete { request, result });
    }
    scope.fall_back_to(&done, &Done { request });
    done
}

/// Adds the write that stores a step's output, and sets `is_unstorable` if the output exceeds a limit.
///
/// The write goes first, because completing the task would otherwise invalidate its token.
pub(super) fn finish_step(
    scope: &Scope<'_, Queue>,
    token: Index,
    name: &str,
    output: Bytes,
    is_unstorable: Arc<AtomicBool>,
) -> Deferred<Option<Bytes>> {
    let error_of = move |refusal: StepRefusal| {
        is_unstorable.store(refusal.is_permanent(), Relaxed);
        QueueError::Step(refusal)
    };
    let write = match FinishStep::new(token, name, output, true) {
        Ok(finish) => scope.explained_effect("step", &finish, move |refusal| {
            refusal().map(|refusal| Reason::keeping(refusal.to_string(), error_of(refusal)))
        }),
        Err(refusal) => scope.fail_effect("step", ResourceError::with_effect_of(&error_of(refusal))),
    };
    scope.apply_first(&write);
    write
}

/// The result of the most recent transaction that tried to complete a task.
#[derive(Default)]
pub(super) struct Completion(Mutex<Option<Deferred<bool>>>);

impl Completion {
    /// Returns whether a transaction is known to have completed the task.
    pub(super) fn is_done(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).as_ref().is_some_and(Deferred::is_ready)
    }
}

/// A handle for completing a task or item in progress as part of a
/// [transaction](atomix_resource::transaction).
pub struct TakenWithin<'a> {
    pub(super) transaction: &'a Transaction,
    /// A handle to the queue, bound to the session that holds the task. If that session has ended, the `Err`
    /// contains the error to report.
    pub(super) queue: Result<Handle<Queue>, (&'a Handle<Queue>, ResourceError)>,
    pub(super) request: Sequence,
    pub(super) completion: &'a Completion,
}

impl TakenWithin<'_> {
    /// Completes the task or item when the transaction commits, which removes it from its queue.
    ///
    /// If this client has lost the task, the whole transaction is rejected. The transaction's other changes
    /// therefore happen exactly once, no matter how many times the task is delivered.
    ///
    /// Once the transaction has committed, the task is complete even if the handler then returns an error.
    pub fn done(&self) {
        self.complete(None);
    }

    /// Like [`done`](Self::done), but also reports the task's [result](crate::DistributedTaskQueue::result). The
    /// value that the handler returns afterward is ignored.
    ///
    /// If the result [can't be stored](Dropped), the transaction commits without it. It also does so until the
    /// cluster has finished upgrading to version 0.3.0.
    pub fn done_with<R: Serialize + ?Sized>(&self, result: &R) {
        self.complete(Some(encode_result(result)));
    }

    fn complete(&self, result: Option<EncodedResult>) {
        const LOST: &str = "this client no longer holds the task";
        let done = match &self.queue {
            Ok(queue) => {
                let scope = queue.within(self.transaction);
                change_demand(&scope, queue, Demand::complete_task);
                complete(&scope, self.request, result, LOST)
            }
            Err((queue, ended)) => queue.within(self.transaction).fail_effect("done", ended.clone()),
        };
        let mut last = self.completion.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !last.as_ref().is_some_and(Deferred::is_ready) {
            *last = Some(done);
        }
    }
}

impl<T> fmt::Debug for QueueWithin<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("QueueWithin").field(&self.scope).finish()
    }
}

impl fmt::Debug for TakenWithin<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TakenWithin").field("request", &self.request).finish_non_exhaustive()
    }
}

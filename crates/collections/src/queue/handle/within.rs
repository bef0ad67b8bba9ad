//! Queues, task queues and the item in progress, as parts of a transaction.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Mutex, PoisonError};

use atomix_resource::delegation::REQUEST;
use atomix_resource::encoding::{EncodingError, decode_value};
use atomix_resource::transaction::{Deferred, Scope};
use atomix_resource::{Handle, Index, ResourceError, Sequence, Transaction, TransactionError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::tasks::TaskOptions;
use super::{encoded, read};
use crate::queue::op::{Add, Cancel, Done, Enqueue, Inspect, Peek, Pop, Rejected, Selector, Submitted};
use crate::queue::state::Queue;

/// A queue as a part of a [transaction](atomix_resource::transaction). Read the queue before you change it:
/// for example, `len` fails after a `push` in the same transaction.
pub struct QueueWithin<'a, T> {
    pub(super) scope: Scope<'a, Queue>,
    pub(super) queue: &'a Handle<Queue>,
    pub(super) types: PhantomData<fn() -> T>,
}

impl<T: Serialize + DeserializeOwned> QueueWithin<'_, T> {
    /// Returns the first item.
    pub fn peek(&self) -> impl Future<Output = Result<Option<T>, TransactionError>> + Send + use<T> {
        self.scope.read("peek", &Peek {}).and_then(|item| item.as_ref().map(read).transpose())
    }

    /// Returns the number of items that wait.
    pub fn len(&self) -> impl Future<Output = Result<u64, TransactionError>> + Send + use<T> {
        let inspection = self.scope.read("len", &Inspect {});
        async move { Ok(inspection.await?.ready) }
    }

    /// Returns whether no item waits.
    pub fn is_empty(&self) -> impl Future<Output = Result<bool, TransactionError>> + Send + use<T> {
        let len = self.len();
        async move { Ok(len.await? == 0) }
    }

    /// Adds an item at the end. A full queue refuses the transaction.
    pub fn push<Q>(&self, item: &Q) -> &Self
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.enqueue("push", item, TaskOptions::new());
        self
    }

    /// Removes the first item, if there is one.
    pub fn pop(&self) -> Deferred<Option<T>>
    where
        T: 'static,
    {
        self.scope.effect("pop", &Pop {}).and_then(|item| item.map(|item| decode_value(&item)).transpose())
    }

    /// A plain `Push` would not do: the id of its item is the index, which all parts share.
    fn enqueue<Q: Serialize + ?Sized>(
        &self,
        method: &'static str,
        value: &Q,
        options: TaskOptions,
    ) -> Deferred<Submitted> {
        let task = encoded::<T, Q>(self.queue, value).and_then(|value| {
            options.for_value(value).map_err(|error| ResourceError::with_effect_of(&error))
        });
        let explain = |rejected: Rejected| rejected.to_string();
        let all = match task {
            Ok((task, extras)) if extras.is_empty() => {
                self.scope.try_effect(method, &Enqueue { tasks: vec![task] }, explain)
            }
            Ok(task) => self.scope.try_effect(method, &Add { tasks: vec![task] }, explain),
            Err(error) => self.scope.fail_effect(method, error),
        };
        all.and_then(|mut all| all.pop().ok_or_else(|| EncodingError::new("it names no task")))
    }
}

/// A task queue as a part of a [transaction](atomix_resource::transaction).
#[derive(Debug)]
pub struct TaskQueueWithin<'a, T>(pub(super) QueueWithin<'a, T>);

impl<T: Serialize + DeserializeOwned> TaskQueueWithin<'_, T> {
    /// Adds a task. A full queue refuses the transaction.
    pub fn submit<Q>(&self, task: &Q) -> Deferred<Submitted>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.enqueue("submit", task, TaskOptions::new())
    }

    /// Adds a task with options. If another task has the same key, the transaction commits without adding the
    /// task. A task that this transaction [completes](TakenWithin::done) no longer holds its key, and does
    /// not count towards the queue's capacity. So a handler can submit its own successor.
    pub fn submit_with<Q>(&self, task: &Q, options: TaskOptions) -> Deferred<Submitted>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.enqueue("submit_with", task, options)
    }

    /// Removes a task that waits. The result is `false` if it is in progress, dead or gone.
    pub fn cancel(&self, id: Index) -> Deferred<bool> {
        self.0.scope.effect("cancel", &Cancel { task: Selector::Id(id) })
    }

    /// As [`TaskQueueWithin::cancel`], for the task with a key.
    pub fn cancel_by_key(&self, key: &str) -> Deferred<bool> {
        self.0.scope.effect("cancel_by_key", &Cancel { task: Selector::Key(key.into()) })
    }

    /// As [`TakenWithin::done`], for the task that a gateway's caller has with this fencing token. One transaction
    /// can't use both methods.
    #[doc(hidden)]
    pub fn done_for_caller(&self, token: Index) {
        const LOST: &str = "no session of the HTTP API has a task with this token";
        self.0.scope.act_for_delegated(token);
        drop(self.0.scope.sure_effect("done", &Done { request: REQUEST }, LOST));
    }
}

/// The result of the last transaction that was to complete a task.
#[derive(Default)]
pub(super) struct Completion(Mutex<Option<Deferred<bool>>>);

impl Completion {
    /// Returns whether a transaction is known to have completed the task.
    pub(super) fn is_done(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).as_ref().is_some_and(Deferred::is_ready)
    }
}

/// The task or item in progress, as a part of a [transaction](atomix_resource::transaction).
pub struct TakenWithin<'a> {
    pub(super) transaction: &'a Transaction,
    /// The queue in the session that has the task, or why that session has ended.
    pub(super) queue: Result<Handle<Queue>, (&'a Handle<Queue>, ResourceError)>,
    pub(super) request: Sequence,
    pub(super) completion: &'a Completion,
}

impl TakenWithin<'_> {
    /// Removes the task from its queue. If this client has lost the task, the queue refuses the transaction.
    /// So the other effects happen exactly once, however often the task is handed out.
    ///
    /// After the commit, the result of the handler does not matter any more.
    pub fn done(&self) {
        const LOST: &str = "this client does not have the task any more";
        let done = match &self.queue {
            Ok(queue) => {
                queue.within(self.transaction).sure_effect("done", &Done { request: self.request }, LOST)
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

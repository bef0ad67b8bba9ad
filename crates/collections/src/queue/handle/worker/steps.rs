//! The methods with which a handler runs steps, sleeps and publishes its progress.

use std::any::type_name;
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use atomix_resource::Transaction;
use atomix_resource::encoding::{EncodingError, decode_value, encode_value};
use atomix_resource::transaction::Deferred;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::storing::store;
use super::{Attempt, Failure};
use crate::queue::error::QueueError;
use crate::queue::handle::within::finish_step;
use crate::queue::op::{BeginStep, Begun, FinishStep, SetProgress, StepRefusal};
use crate::queue::settings::milliseconds;

/// The result of a transaction's write that stores a step's output, along with that output.
type Storing = (Deferred<Option<Bytes>>, Bytes);

/// A handle to a step whose work is running. [`Attempt::step`] passes it to your closure.
#[derive(Clone)]
pub struct Step(Arc<Running>);

struct Running {
    attempt: Attempt,
    name: String,
    key: String,
    /// The most recent transaction that tried to store the output.
    storing: Mutex<Option<Storing>>,
    /// Whether the output that was last given to a transaction can never be stored.
    is_unstorable: Arc<AtomicBool>,
}

/// A handle for storing a step's output as part of a [transaction](atomix_resource::transaction).
#[derive(Debug)]
pub struct StepWithin<'a> {
    step: &'a Step,
    transaction: &'a Transaction,
}

impl Step {
    /// Returns the step's idempotency key, which you should pass to the service that the step calls.
    ///
    /// The key consists of 32 hexadecimal digits. It is the same in every attempt, even after the task was
    /// revived or imported, and differs from the keys of other steps and tasks.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.0.key
    }

    /// Returns a handle for storing the step's output as part of a
    /// [transaction](atomix_resource::transaction), whose other writes then happen exactly once.
    ///
    /// ```
    /// # use atomix_collections::queue::{Attempt, Failure};
    /// # use atomix_collections::DistributedMap;
    /// # use atomix_resource::Transaction;
    /// async fn book(seat: u32, attempt: Attempt, seats: &DistributedMap<u32, u64>) -> Result<(), Failure> {
    ///     attempt.step("book", async |step| {
    ///         let txn = Transaction::new();
    ///         seats.within(&txn).put(&seat, &attempt.id().0);
    ///         step.within(&txn).done(&());
    ///         txn.commit().await?;
    ///         Ok(())
    ///     }).await
    /// }
    /// ```
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> StepWithin<'a> {
        StepWithin { step: self, transaction }
    }

    /// Makes a failure of the step's work permanent if the work's output can never be stored.
    fn judge(&self, failure: Failure) -> Failure {
        let is_final = self.0.is_unstorable.load(Relaxed) && self.committed().is_none();
        if is_final { Failure::permanent(failure) } else { failure }
    }

    /// Returns the output that a transaction is known to have stored.
    fn committed(&self) -> Option<Bytes> {
        let storing = self.0.storing.lock().unwrap_or_else(PoisonError::into_inner);
        storing.as_ref().filter(|(write, _)| write.is_ready()).map(|(_, output)| output.clone())
    }
}

impl StepWithin<'_> {
    /// Stores the step's output when the transaction commits. [`Attempt::step`] then returns this output,
    /// instead of the value that your closure returns, so both must have the same type.
    ///
    /// If the attempt has lost its task or the step already has an output, the whole transaction is rejected.
    /// The same goes for an output that is too large or can't be encoded. If your closure then fails, its failure
    /// is [permanent](Failure::permanent), because every retry would repeat the work.
    pub fn done<V: Serialize + ?Sized>(&self, output: &V) {
        let Running { attempt, name, storing, is_unstorable, .. } = &*self.step.0;
        let scope = attempt.0.queue.within(self.transaction);
        let output = encode_value(output);
        is_unstorable.store(output.is_err(), Relaxed);
        let output = match output {
            Ok(output) => output,
            Err(error) => return drop(scope.fail("done", error.not_sent())),
        };
        let write = finish_step(&scope, attempt.0.ticket.token, name, output.clone(), is_unstorable.clone());
        let mut last = storing.lock().unwrap_or_else(PoisonError::into_inner);
        if !last.as_ref().is_some_and(|(write, _)| write.is_ready()) {
            *last = Some((write, output));
        }
    }
}

/// Describes why the queue didn't record a step. A step that has reached a limit fails its task permanently,
/// because every retry would repeat the work.
fn failure_of(name: &str, error: &QueueError) -> Failure {
    let Failure { text, exhausted, .. } = Failure::from_error(error);
    let failure = Failure { exhausted, ..Failure::new(format_args!("step {name:?}: {text}")) };
    let is_permanent = matches!(error, QueueError::Step(refusal) if refusal.is_permanent());
    if is_permanent { Failure::permanent(failure) } else { failure }
}

fn unreadable<V>(name: &str, reason: &EncodingError) -> Failure {
    let wanted = type_name::<V>();
    Failure::new(format_args!("the output of step {name:?} can't be decoded as `{wanted}`: {reason}"))
}

/// # Steps and progress
impl Attempt {
    /// Runs `work` and stores its output, unless an earlier attempt already stored an output under `name`.
    /// Either way, returns the stored output.
    ///
    /// Use steps for work that a retry shouldn't repeat, such as a call to a paid service. Steps are found by
    /// their names, so they can run in any order or concurrently, and the code between them can do anything. An
    /// attempt can use each name only once. The outputs disappear with the task, and survive a
    /// [revival](crate::DistributedTaskQueue::revive).
    ///
    /// If the worker crashes before it has stored the output, the step runs again. You should therefore pass its
    /// [key](Step::key) to the service that it calls. Writes to Atomix can instead commit
    /// [together with the output](Step::within).
    ///
    /// ```
    /// # use atomix_collections::queue::{Attempt, Failure};
    /// # async fn charge(_: u64, _: &str) -> std::io::Result<String> { Ok(String::new()) }
    /// async fn bill(cents: u64, attempt: Attempt) -> Result<(), Failure> {
    ///     let receipt = attempt.step("charge", async |step| Ok(charge(cents, step.key()).await?)).await?;
    ///     attempt.sleep("cool off", std::time::Duration::from_secs(3_600)).await?;
    ///     println!("{receipt}");
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// Returns the failure of `work`, or a failure that names the step. You should return it from your handler.
    ///
    /// The failure is [permanent](Failure::permanent) if the output can't be encoded or the task has
    /// [reached a limit](StepRefusal::is_permanent). A stored output that can't be decoded as a `V` fails the
    /// attempt without running `work`, and so does every step until the cluster has finished upgrading to
    /// version 0.3.0.
    pub async fn step<V, F>(&self, name: &str, work: impl FnOnce(Step) -> F) -> Result<V, Failure>
    where
        V: Serialize + DeserializeOwned,
        F: Future<Output = Result<V, Failure>>,
    {
        let stored = match self.begin(name, None).await? {
            Begun::Stored(output) => output,
            Begun::Run { key } => {
                let (storing, is_unstorable) = Default::default();
                let running =
                    Running { attempt: self.clone(), name: name.into(), key, storing, is_unstorable };
                let step = Step(Arc::new(running));
                let output = encode_value(&work(step.clone()).await.map_err(|failure| step.judge(failure))?);
                self.finish(&step, output).await?
            }
            Begun::Sleeping { .. } | Begun::Slept => {
                return Err(failure_of(name, &StepRefusal::OtherKind.into()));
            }
        };
        decode_value(&stored).map_err(|reason| unreadable::<V>(name, &reason))
    }

    /// Frees the worker until `duration` has passed since the task first reached the sleep with this name.
    ///
    /// Until then, this method returns a failure that [postpones](Failure::postpone) the task, so you must
    /// return it from your handler. The handler later runs again from the top, without using up an attempt, and
    /// skips the [steps](Self::step) that it has finished. A sleep is a step too, and needs its own name.
    ///
    /// A sleeping task keeps its key and its place in its group. To wake it early, call
    /// [`run_now`](crate::DistributedTaskQueue::run_now).
    ///
    /// # Errors
    /// Apart from the postponement, this method fails in the same cases as [`Attempt::step`].
    pub async fn sleep(&self, name: &str, duration: Duration) -> Result<(), Failure> {
        match self.begin(name, Some(milliseconds(duration))).await? {
            Begun::Slept => Ok(()),
            Begun::Sleeping { ms } => {
                Err(Failure::postpone(Duration::from_millis(ms), format!("sleeping in step {name:?}")))
            }
            Begun::Run { .. } | Begun::Stored(_) => Err(failure_of(name, &StepRefusal::OtherKind.into())),
        }
    }

    /// Publishes a small value that says how far the task has come, which clients can
    /// [follow](crate::DistributedTaskQueue::follow). Returns `false`, and changes nothing, if the attempt has
    /// already ended or lost its task.
    ///
    /// The value replaces the previous one, and remains until the task leaves the queue. Each call is a durable
    /// write, so you shouldn't make more than a few per second.
    ///
    /// # Errors
    /// Returns [`QueueError::Step`] if the encoded value is larger than 4 KiB, and
    /// [`ResourceError::NotUnderstood`](crate::ResourceError::NotUnderstood) until the cluster has finished
    /// upgrading to version 0.3.0.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn progress<P: Serialize + ?Sized>(
        &self,
        value: &P,
    ) -> impl Future<Output = Result<bool, QueueError>> + Send + use<P> {
        let value = encode_value(value).map_err(|error| QueueError::from(error.not_sent()));
        let progress = value.and_then(|value| Ok(SetProgress::new(self.0.ticket.token, value)?));
        let call = progress.map(|progress| self.0.queue.command(&progress));
        async move {
            match call?.await?.1 {
                Err(StepRefusal::Lost) => Ok(false),
                reply => Ok(reply.map(|()| true)?),
            }
        }
    }

    async fn begin(&self, name: &str, sleep_ms: Option<u64>) -> Result<Begun, Failure> {
        let call = self.0.steps.fetch_add(1, Relaxed);
        let begin = BeginStep { token: self.0.ticket.token, name: name.into(), call, sleep_ms };
        let begun = async { Ok(store(&self.0.queue, begin).await??) };
        begun.await.map_err(|error: QueueError| failure_of(name, &error))
    }

    /// Stores the output of a step, unless the step has one already. Returns the output that counts.
    async fn finish(&self, step: &Step, output: Result<Bytes, EncodingError>) -> Result<Bytes, Failure> {
        if let Some(committed) = step.committed() {
            return Ok(committed);
        }
        let name = &step.0.name;
        let output = output.map_err(|reason| {
            Failure::permanent(format!("the output of step {name:?} can't be encoded: {reason}"))
        })?;
        let finished = async {
            let finish = FinishStep::new(self.0.ticket.token, name, output.clone(), false)?;
            Ok(store(&self.0.queue, finish).await??.unwrap_or(output))
        };
        finished.await.map_err(|error: QueueError| failure_of(name, &error))
    }
}

impl fmt::Debug for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Step").field("name", &self.0.name).finish_non_exhaustive()
    }
}

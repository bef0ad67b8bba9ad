//! Runs the tasks that a member receives, and sends their results back to the group.

use std::collections::BTreeMap;
use std::fmt;
use std::future::{poll_fn, ready};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use atomix_resource::encoding::{Encoder, decode_value};
use atomix_resource::grant::GrantEvent;
use atomix_resource::{Backoff, Bytes, Call, Handle, Index, NotDone, ResourceError, Sequence, Subscription};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::pool::{Pool, Step, Work};
use super::schedule::{Assignment, Schedule, TICK};
use crate::group::error::GroupError;
use crate::group::op::{Finish, GroupEvent, Report, Serve, Stalls, StopServing, TaskEnd, TaskRefusal};
use crate::group::state::Group;

/// How many times a `Driver` polls tasks in a row before it yields to the runtime.
const POLLS_IN_A_ROW: usize = 256;
/// If handlers block the thread of every `Driver` for this long, an additional driver starts on a separate
/// thread.
const BLOCKED: Duration = Duration::from_millis(500);
/// The pool stores futures by task index. The future that sends the current `Report` is stored under this
/// index, which no real task has.
const REPORT: Index = Index::ZERO;

/// A request that a client can send to a group member for remote execution.
///
/// Only the task's data is sent, so the caller and the member must both be compiled with the type. You can
/// change the type in later versions of your application if you follow serde's compatibility rules, which the
/// [`encoding`](atomix_resource::encoding) module describes.
pub trait Task: Serialize + DeserializeOwned + Send + 'static {
    /// The name that identifies this type of task to members. You must never change it.
    const NAME: &'static str;
    /// The value that the task's handler returns to the caller.
    type Output: Serialize + DeserializeOwned + Send;
}

type Run = Arc<dyn Fn(&Bytes, Encoder) -> Work<TaskEnd> + Send + Sync>;

/// The handlers with which a group member runs tasks, one for each [`Task`] type.
///
/// Add handlers with [`Tasks::on`], and then pass the result to
/// [`serve`](crate::group::DistributedMembershipGroup::serve).
#[derive(Clone, Default)]
pub struct Tasks(BTreeMap<&'static str, Run>);

impl Tasks {
    /// Creates an empty set of handlers.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers `run` as the handler for tasks of type `T`.
    #[must_use]
    pub fn on<T: Task, F>(mut self, run: impl Fn(T) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = T::Output> + Send + 'static,
    {
        let run = move |body: &Bytes, encoder: Encoder| -> Work<TaskEnd> {
            match decode_value::<T>(body) {
                Ok(task) => {
                    let output = run(task);
                    Box::pin(async move {
                        let output = encoder.readable_value::<T::Output, T::Output>(&output.await);
                        output.map_or_else(|error| TaskEnd::NoOutput(error.to_string()), TaskEnd::Done)
                    })
                }
                Err(error) => Box::pin(ready(TaskEnd::Refused(TaskRefusal::Unreadable(error.to_string())))),
            }
        };
        self.0.insert(T::NAME, Arc::new(run));
        self
    }
}

impl fmt::Debug for Tasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// The event sink that forwards one session's events to the pool. It is dropped when that session ends, which
/// stops the drivers.
struct Sink {
    pool: Arc<Pool>,
    serve: Arc<OnceLock<Sequence>>,
}

impl Sink {
    fn on_event(&self, event: Result<GroupEvent, ResourceError>) {
        match event {
            Ok(GroupEvent::Task { serve, task, name, body }) if self.serve.get() == Some(&serve) => {
                self.pool.update(|state| state.schedule.add(Assignment { task, name, body }));
            }
            Ok(GroupEvent::Ended(GrantEvent::Revoked { through })) => {
                self.pool.lock().schedule.abandon(through)
            }
            Ok(GroupEvent::Deleted) => self.pool.update(|state| state.is_over = true),
            _ => {}
        }
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        self.pool.update(|state| state.is_over = true);
    }
}

/// Serves tasks within one session. Dropping the server stops serving, and its unfinished tasks are lost.
pub(super) struct Server {
    driver: Driver,
    _events: Subscription,
}

impl Server {
    /// Submits the `Serve` command immediately. The returned future runs tasks, and resolves to the reason
    /// why serving stopped.
    pub(super) fn serve(
        handle: &Handle<Group>,
        tasks: Tasks,
    ) -> impl Future<Output = GroupError> + Send + use<> {
        let handle = handle.clone();
        let pool = Pool::new(Schedule::new(tasks.0.len()));
        let serve = Arc::new(OnceLock::new());
        let sink = Sink { pool: pool.clone(), serve: serve.clone() };
        let events = handle.events(move |_, event| sink.on_event(event));
        let names = tasks.0.keys().map(|name| (*name).to_owned()).collect();
        let begun = handle.command_numbered(&Serve { names }, |sequence| {
            serve.get_or_init(|| sequence);
        });
        let driver = Driver { handle, tasks: Arc::new(tasks), pool, serve: serve.get().copied() };
        driver.report(Stalls::default());
        Server { driver, _events: events }.run(begun)
    }

    /// Waits for the response to `Serve`, and then runs tasks until the session ends or the group is deleted.
    /// Returns the reason why serving stopped.
    async fn run(mut self, begun: Call<bool>) -> GroupError {
        let _watchdog = self.driver.handle.session().spawn(Box::pin(self.driver.clone().relieve_blocked()));
        match begun.await {
            Ok((_, true)) => {}
            Ok((_, false)) => {
                self.driver.serve = None;
                return GroupError::IsServing;
            }
            Err(error) => return error.into(),
        }
        let handle = &self.driver.handle;
        self.driver.drive(|| false).await;
        match handle.session().state().is_final() {
            true => handle.session_ended().into(),
            false => ResourceError::Deleted.into(),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.driver.pool.close();
        if let Some(serve) = self.driver.serve {
            self.driver.handle.command_detached(&StopServing { serve });
        }
    }
}

/// Starts, polls and stops the tasks in a pool.
#[derive(Clone)]
struct Driver {
    handle: Handle<Group>,
    tasks: Arc<Tasks>,
    pool: Arc<Pool>,
    /// The sequence number of the [`Serve`] command, or `None` if the command was rejected.
    serve: Option<Sequence>,
}

impl Driver {
    /// Runs the pool's tasks until serving stops or `can_retire` returns `true`.
    async fn drive(&self, can_retire: impl Fn() -> bool) {
        let session = self.handle.session();
        let mut changes = self.pool.changes();
        let mut tick = None;
        loop {
            changes.mark_unchanged();
            let has_more = self.round();
            let (is_over, is_idle) = {
                let state = self.pool.lock();
                (state.is_over, state.schedule.is_idle())
            };
            if is_over || can_retire() {
                return;
            }
            if is_idle {
                tick = None;
            } else if tick.is_none() {
                tick = Some(session.sleep_until(session.now() + TICK));
            }
            if has_more {
                yield_now().await;
            }
            let mut changed = pin!(changes.changed());
            let is_tick = poll_fn(|cx| {
                if tick.as_mut().is_some_and(|tick| tick.as_mut().poll(cx).is_ready()) {
                    Poll::Ready(true)
                } else if has_more {
                    Poll::Ready(false)
                } else {
                    changed.as_mut().poll(cx).map(|_| false)
                }
            });
            if is_tick.await {
                tick = None;
                self.tick();
            }
        }
    }

    /// Polls woken tasks until none are left or it is time to yield. Returns whether more may need polling.
    fn round(&self) -> bool {
        for _ in 0..POLLS_IN_A_ROW {
            match self.step() {
                Step::Idle => return false,
                Step::Polled => {}
                Step::Yielded => break,
            }
        }
        true
    }

    /// Starts as many queued tasks as the schedule allows, and then polls one woken task.
    fn step(&self) -> Step {
        loop {
            let mut state = self.pool.lock();
            if state.is_over {
                return Step::Idle;
            }
            let Some(assignment) = state.schedule.start_next() else { break };
            drop(state);
            self.start(assignment);
        }
        self.pool.poll_next()
    }

    fn tick(&self) {
        let decisions = {
            let mut state = self.pool.lock();
            let polled = state.polled();
            state.schedule.tick(|task| !polled.contains(&task))
        };
        for (task, may_have_run) in decisions.stop {
            self.pool.put(task, Box::pin(finish(self.handle.clone(), task, TaskEnd::Lost { may_have_run })));
        }
        for assignment in decisions.start {
            self.start(assignment);
        }
        if let Some(stalls) = decisions.report {
            self.report(stalls);
        }
    }

    /// Adds a future to the pool that runs the task's handler and sends the result. If the handler panics,
    /// only this task fails.
    fn start(&self, Assignment { task, name, body }: Assignment) {
        let handle = self.handle.clone();
        let run = self.tasks.0.get(name.as_str()).cloned();
        let encoder = handle.encoder();
        let session = handle.session().clone();
        let mut work = Box::pin(async move {
            let Some(run) = run else { return TaskEnd::Refused(TaskRefusal::NotServed) };
            // Don't start the handler until we know that the session is still open. If the session expired,
            // the group may have reported the task as lost, and the caller may have sent it to another
            // member. We do keep polling handlers that already started, since they may need to react to
            // losing a lock.
            while session.valid_until() <= session.now() {
                session.sleep_until(session.now() + TICK).await;
            }
            let work = run(&body, encoder);
            drop(body);
            work.await
        });
        let caught = poll_fn(move |cx| {
            let lost = Poll::Ready(TaskEnd::Lost { may_have_run: true });
            catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(cx))).unwrap_or(lost)
        });
        self.pool.put(task, Box::pin(async move { finish(handle, task, caught.await).await }));
    }

    /// Submits a report immediately, and retries until the cluster accepts it, a newer report replaces it or
    /// it fails permanently.
    fn report(&self, stalls: Stalls) {
        let Some(serve) = self.serve else { return };
        let handle = self.handle.clone();
        let report = Report { serve, stalls };
        let mut call = handle.command(&report);
        let reporting = async move {
            let mut backoff = Backoff::default();
            loop {
                let Err(error) = call.await else { return };
                if handle.wait_to_retry(error, &mut backoff).await.is_err() {
                    return;
                }
                call = handle.command(&report);
            }
        };
        self.pool.put(REPORT, Box::pin(reporting));
    }

    /// Runs the watchdog. Whenever every driver is blocked inside a handler, the watchdog starts an
    /// additional driver on another thread so that the remaining tasks can make progress.
    async fn relieve_blocked(self) {
        let session = self.handle.session();
        let mut changes = self.pool.changes();
        let mut reliefs = Vec::new();
        loop {
            while self.pool.lock().schedule.is_idle() {
                // This can't fail, because the pool owns the sender.
                let _ = changes.changed().await;
            }
            let before = self.pool.lock().polls;
            session.sleep_until(session.now() + BLOCKED).await;
            let (drivers, is_blocked) = {
                let state = self.pool.lock();
                (state.drivers, state.polls == before && state.polling == state.drivers)
            };
            if drivers == 1 && !is_blocked {
                reliefs.clear();
            }
            if is_blocked {
                reliefs.push(session.spawn_apart(Box::pin(self.clone().relieve())));
            }
        }
    }

    /// Polls tasks as an additional driver, and stops once another driver is free to poll them.
    async fn relieve(self) {
        self.pool.lock().drivers += 1;
        let retire = || {
            let mut state = self.pool.lock();
            let has_other = state.drivers - state.polling > 1;
            state.drivers -= usize::from(has_other);
            has_other
        };
        self.drive(retire).await;
        // Wake the remaining drivers so that they take over any tasks that still need polling.
        self.pool.update(|_| ());
    }
}

/// Sends a task's result to the group, retrying until the command succeeds or the session ends.
async fn finish(handle: Handle<Group>, task: Index, mut end: TaskEnd) {
    let mut backoff = Backoff::default();
    loop {
        match handle.reserved().command(&Finish { task, end: end.clone() }).await {
            Err(ResourceError::NotDone(NotDone::TooLarge)) => {
                end = TaskEnd::NoOutput("it is too large".into())
            }
            // The caller is waiting for this result, so retry after any error, even a denied permission.
            Err(_) if !handle.session().state().is_final() => backoff.pause(&**handle.session()).await,
            _ => return,
        }
    }
}

/// Yields once so that the runtime can poll its other tasks.
async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

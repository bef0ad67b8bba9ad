//! The member's side of tasks: runs them, and returns their output.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::{poll_fn, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use atomix_resource::encoding::{Encoder, decode_value};
use atomix_resource::stream::{EventStream, stream};
use atomix_resource::{Bytes, Call, Handle, Index, ResourceError, Sequence, Subscription, limits};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::GroupError;
use super::joined::PAUSE;
use super::op::{Finish, GroupEvent, Serve, StopServing, TaskEnd, TaskRefusal};
use super::state::Group;

/// How many tasks run at the same time.
const AT_ONCE: usize = 64;

/// A task that members can run. The programs of caller and member both contain the type.
///
/// The type can change after a release, by serde's rules: see [`encoding`](atomix_resource::encoding).
pub trait Task: Serialize + DeserializeOwned + Send + 'static {
    /// Name of the task. It never changes.
    const NAME: &'static str;
    /// Output of the task.
    type Output: Serialize + DeserializeOwned + Send;
}

type Work<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type Run = Arc<dyn Fn(&Bytes, Encoder) -> Work<TaskEnd> + Send + Sync>;

/// The tasks that a member runs, and how.
#[derive(Clone, Default)]
pub struct Tasks(BTreeMap<&'static str, Run>);

impl Tasks {
    /// No tasks.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Runs the tasks of the type `T` with this function.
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

/// A task that this client has received.
struct Assignment {
    task: Index,
    name: String,
    body: Bytes,
}

/// Runs tasks in one session. Dropping it ends that, and unfinished tasks are lost.
pub(super) struct Server {
    handle: Handle<Group>,
    tasks: Tasks,
    assigned: EventStream<Assignment>,
    /// Sequence number of the [`Serve`] command. `None` if the session refused it.
    serve: Option<Sequence>,
    _events: Subscription,
}

impl Server {
    /// Submits the command immediately. The future runs tasks, and returns why it has ended.
    pub(super) fn serve(handle: Handle<Group>, tasks: Tasks) -> impl Future<Output = GroupError> + Send {
        let (mut feed, assigned) = stream(limits::HANDLE_QUEUE);
        let number = Arc::new(AtomicU64::new(0));
        let own = number.clone();
        let events = handle.events(move |_, event| match event {
            Ok(GroupEvent::Task { serve, task, name, body }) if serve.0 == own.load(Ordering::Relaxed) => {
                feed.push(Assignment { task, name, body });
            }
            Ok(GroupEvent::Deleted) => feed.end(),
            _ => {}
        });
        let names = tasks.0.keys().map(|name| (*name).to_owned()).collect();
        let mut serve = None;
        let begun = handle.command_numbered(&Serve { names }, |sequence| {
            number.store(sequence.0, Ordering::Relaxed);
            serve = Some(sequence);
        });
        Server { handle, tasks, assigned, serve, _events: events }.run(begun)
    }

    /// Runs tasks until the session has ended. Returns why.
    async fn run(mut self, begun: Call<bool>) -> GroupError {
        match begun.await {
            Ok((_, true)) => {}
            Ok((_, false)) => {
                self.serve = None;
                return GroupError::IsServing;
            }
            Err(error) => return error.into(),
        }
        let (mut waiting, mut running) = (VecDeque::new(), Vec::<Work<()>>::new());
        poll_fn(|cx| {
            loop {
                while let Poll::Ready(assigned) = self.assigned.poll_next(cx) {
                    match assigned {
                        Ok(assignment) => waiting.push_back(assignment),
                        Err(_) => return Poll::Ready(()),
                    }
                }
                let free = waiting.len().min(AT_ONCE - running.len());
                running.extend(waiting.drain(..free).map(|assignment| self.start(&assignment)));
                let before = running.len();
                running.retain_mut(|work| work.as_mut().poll(cx).is_pending());
                if running.len() == before {
                    return Poll::Pending;
                }
            }
        })
        .await;
        match self.handle.session().state().is_final() {
            true => self.handle.session_ended().into(),
            false => ResourceError::Deleted.into(),
        }
    }

    /// Runs a task, and sends its output until the cluster has it.
    fn start(&self, Assignment { task, name, body }: &Assignment) -> Work<()> {
        let (handle, task) = (self.handle.clone(), *task);
        let work = match self.tasks.0.get(name.as_str()) {
            Some(run) => run(body, handle.encoder()),
            None => Box::pin(ready(TaskEnd::Refused(TaskRefusal::NotServed))),
        };
        Box::pin(async move {
            let mut end = work.await;
            loop {
                match handle.command(&Finish { task, end: end.clone() }).await {
                    Err(ResourceError::NotDone(atomix_resource::NotDone::TooLarge)) => {
                        end = TaskEnd::NoOutput("it is too large".into());
                    }
                    Err(_) if !handle.session().state().is_final() => {
                        handle.session().sleep_until(handle.session().now() + PAUSE).await;
                    }
                    _ => return,
                }
            }
        })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(serve) = self.serve {
            self.handle.command_detached(&StopServing { serve });
        }
    }
}

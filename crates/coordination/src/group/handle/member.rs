//! `GroupMember`, and the methods that run or schedule tasks on a member.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::Handle;
use atomix_resource::encoding::{EncodingError, decode_value};
use atomix_resource::grant::{Denied, Queued};
use serde::de::DeserializeOwned;

use super::inner::GroupInner;
use super::serve::Task;
use crate::group::error::{GroupError, output};
use crate::group::op::{Cancel, Execute, Listed, Status, TaskEnd};
use crate::group::state::Group;

/// A member of a group. You can use this value to read the member's data or to send tasks to the member.
///
/// This value is a snapshot. Its status and data don't change when the member does.
#[must_use = "the client leaves the group once you drop the handle that it joined with and every member \
    obtained from that handle"]
pub struct GroupMember<M = ()> {
    group: Arc<GroupInner>,
    id: String,
    listed: Listed,
    data: PhantomData<fn() -> M>,
}

impl<M> GroupMember<M> {
    pub(super) fn new(group: Arc<GroupInner>, id: String, listed: Listed) -> Self {
        GroupMember { group, id, listed, data: PhantomData }
    }

    /// Returns the member's ID.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns whether the member was alive or dead when this snapshot was taken.
    #[must_use]
    pub fn status(&self) -> Status {
        self.listed.status
    }

    /// Decodes and returns the data that the member published.
    ///
    /// # Errors
    /// Fails if the data can't be decoded as an `M`, for example because a different version of your
    /// application wrote it.
    pub fn data(&self) -> Result<M, EncodingError>
    where
        M: DeserializeOwned,
    {
        decode_value(&self.listed.data)
    }

    /// Runs a task on this member and returns the task's output.
    ///
    /// Dropping the future cancels the task if it hasn't reached the member yet. Otherwise, the task keeps
    /// running as an [abandoned task](crate::group::DistributedMembershipGroup::serve), which the member may
    /// cancel in favor of tasks whose callers are still waiting. A task is also abandoned when its caller's
    /// session ends.
    ///
    /// To run a task without waiting for it, use [`GroupMember::schedule`] with a delay of zero.
    ///
    /// # Errors
    /// - [`GroupError::NotRun`] if the task was rejected, for example because the member isn't serving it
    ///   yet, or because 16,384 tasks or 64 MiB of tasks are already waiting in the group.
    /// - [`GroupError::Lost`] if the member went away before it responded, or the handler panicked.
    /// - [`GroupError::NoOutput`] if the task ran but its output couldn't be delivered.
    ///
    /// If the error's `is_not_done()` is true, it is safe to retry. If `is_unknown()` is true, for example
    /// because the session ended while waiting, the task may have run.
    pub fn execute<T: Task>(
        &self,
        task: &T,
    ) -> impl Future<Output = Result<T::Output, GroupError>> + Send + use<M, T> {
        let ending = self.request(task, 0).map(|execute| self.group.client.requests.pass(&execute, None));
        async move { read::<T>(ending?.await?.1) }
    }

    /// Schedules a task to run on this member after `delay`. The task never starts early.
    ///
    /// The future completes once the cluster has stored the task. From then on, the task remains scheduled
    /// even if this client exits. If the member is persistent and is dead when the task is due, the task
    /// waits for the member to return.
    ///
    /// # Errors
    /// Fails with [`GroupError::NotRun`] if the group rejects the task, or with [`GroupError::Resource`] if
    /// the request fails. See [`GroupMember::execute`] for when it is safe to retry.
    ///
    /// If the task fails after it was stored, [`Scheduled::result`] reports the error.
    pub fn schedule<T: Task>(
        &self,
        delay: Duration,
        task: &T,
    ) -> impl Future<Output = Result<Scheduled<T>, GroupError>> + Send + use<M, T> {
        let after_ms = u64::try_from(delay.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX).max(1);
        let requests = self.group.client.requests.clone();
        let queuing = self.request(task, after_ms).map(|execute| {
            self.group.client.handle().for_write().in_open_session(move |present| {
                let queued = requests.enqueue(&execute);
                async move {
                    match queued.await {
                        Err(Denied::Resource(error)) => Err(error),
                        queued => Ok((present, queued)),
                    }
                }
            })
        });
        async move {
            let (handle, queued) = queuing?.await?;
            let queued = queued?;
            if let Some(TaskEnd::Refused(refusal)) = queued.decided() {
                return Err(GroupError::NotRun(refusal.clone()));
            }
            Ok(Scheduled { handle, queued: Some(queued), task: PhantomData })
        }
    }

    fn request<T: Task>(&self, task: &T, after_ms: u64) -> Result<Execute, GroupError> {
        let encoder = self.group.client.requests.handle().encoder();
        let body = encoder.readable_value::<T, T>(task).map_err(EncodingError::not_sent)?;
        Ok(Execute { to: self.id.clone(), name: T::NAME.into(), body, after_ms })
    }
}

fn read<T: Task>(end: TaskEnd) -> Result<T::Output, GroupError> {
    decode_value(&output(end)?).map_err(|error| GroupError::NoOutput(error.to_string()))
}

impl<M> Clone for GroupMember<M> {
    fn clone(&self) -> Self {
        GroupMember::new(self.group.clone(), self.id.clone(), self.listed.clone())
    }
}

impl<M> fmt::Debug for GroupMember<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Listed { data, status } = &self.listed;
        let data = decode_value::<atomix_resource::encoding::Any>(data);
        f.debug_struct("GroupMember")
            .field("id", &self.id)
            .field("status", status)
            .field("data", &data)
            .finish_non_exhaustive()
    }
}

/// A handle to a scheduled task, which you can use to wait for the task's output or to cancel it.
///
/// Dropping this handle doesn't cancel the task.
pub struct Scheduled<T> {
    handle: Handle<Group>,
    queued: Option<Queued<TaskEnd>>,
    task: PhantomData<fn() -> T>,
}

impl<T: Task> Scheduled<T> {
    /// Waits for the task to run and returns its output.
    ///
    /// Dropping the future while it is waiting cancels the task, unless the task has already reached the
    /// member.
    ///
    /// # Errors
    /// Fails for the same reasons as [`GroupMember::execute`].
    pub async fn result(mut self) -> Result<T::Output, GroupError> {
        match self.queued.take() {
            Some(queued) => read::<T>(queued.passed().await?.1),
            None => Err(GroupError::Lost { may_have_run: false }),
        }
    }

    /// Cancels the task. Returns `false` if it is too late, because the task has already reached the member.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(effect)]
    pub async fn cancel(self) -> Result<bool, GroupError> {
        match self.queued.as_ref().and_then(Queued::request) {
            Some(task) => self.handle.command(&Cancel { task }).reply().await,
            None => Ok(false),
        }
    }
}

impl<T> Drop for Scheduled<T> {
    fn drop(&mut self) {
        if let Some(queued) = self.queued.take() {
            queued.detach();
        }
    }
}

impl<T> fmt::Debug for Scheduled<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scheduled").field("queued", &self.queued).finish_non_exhaustive()
    }
}

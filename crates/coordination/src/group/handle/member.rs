//! A member of a group, and the calls that send it tasks.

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

/// A member of a group, as it was when this client last heard of it.
#[must_use = "a client leaves the group when it has dropped the handle that has joined, and all members from it"]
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

    /// Returns the id of the member.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns whether the member's session is alive.
    #[must_use]
    pub fn status(&self) -> Status {
        self.listed.status
    }

    /// Decodes the data of the member.
    ///
    /// # Errors
    /// If another release of the program wrote data that `M` can't hold.
    pub fn data(&self) -> Result<M, EncodingError>
    where
        M: DeserializeOwned,
    {
        decode_value(&self.listed.data)
    }

    /// Has the member run a task, and returns the output.
    ///
    /// Dropping the future cancels a task that the member does not have yet. Otherwise the task goes on, but
    /// it [gives way](crate::group::DistributedMembershipGroup::serve) to tasks that a caller waits for. So
    /// does a task whose caller's session ends. For a task that needs no waiting caller, use
    /// [`GroupMember::schedule`] with a delay of zero.
    ///
    /// # Errors
    /// - [`GroupError::NotRun`] if no member will run the task, for example because the member does not serve
    ///   it yet, or because 16,384 tasks or 64 MiB wait in the group.
    /// - [`GroupError::Lost`] if the member has gone before it answered, or its handler has panicked.
    /// - [`GroupError::NoOutput`] if the task has run, but its output can't be sent.
    ///
    /// If the error's `is_not_done()` is true, a retry is safe. If `is_unknown()` is true, for example
    /// because the session ended during the wait, the task may have run.
    pub fn execute<T: Task>(
        &self,
        task: &T,
    ) -> impl Future<Output = Result<T::Output, GroupError>> + Send + use<M, T> {
        let ending = self.request(task, 0).map(|execute| self.group.client.requests.pass(&execute, None));
        async move { read::<T>(ending?.await?.1) }
    }

    /// Has the member run a task when this time has passed, never before. The future completes when that is
    /// certain, also if this client ends.
    ///
    /// If a persistent member is dead then, the task waits for its return.
    ///
    /// # Errors
    /// The same as for [`GroupMember::execute`].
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

/// A task whose time will come. Dropping this does not cancel it.
pub struct Scheduled<T> {
    handle: Handle<Group>,
    queued: Option<Queued<TaskEnd>>,
    task: PhantomData<fn() -> T>,
}

impl<T: Task> Scheduled<T> {
    /// Waits for the output. Dropping the future cancels a task that the member does not have yet.
    ///
    /// # Errors
    /// The same as for [`GroupMember::execute`].
    pub async fn result(mut self) -> Result<T::Output, GroupError> {
        match self.queued.take() {
            Some(queued) => read::<T>(queued.passed().await?.1),
            None => Err(GroupError::Lost { may_have_run: false }),
        }
    }

    /// Cancels the task. Returns false if the member has it already.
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

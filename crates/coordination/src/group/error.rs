//! The error type for groups.

use atomix_resource::encoding::EncodingError;
use atomix_resource::grant::{Denied, Refusal};
use atomix_resource::stream::StreamEnd;
use atomix_resource::text::brief;
use atomix_resource::{Effect, HasEffect, ResourceError};
use thiserror::Error;

use super::op::{JoinRefusal, TaskEnd, TaskRefusal};

/// An error returned by a group, or by a request to run a task on one of its members.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum GroupError {
    /// The group rejected the client's attempt to join, or is too full to store the member's new data.
    #[error("not done: {0}")]
    NotJoined(JoinRefusal),
    /// This client is not a member of the group.
    #[error("not done: this client is not a member of the group")]
    NoMember,
    /// The task was rejected. It didn't run and won't run later.
    #[error("not done: {0}")]
    NotRun(TaskRefusal),
    /// The task produced no result, because the member went away before it responded or the handler panicked.
    #[error("the member went away{}", if *.may_have_run {
        ", or its handler panicked; the task may have run"
    } else {
        "; the task did not run"
    })]
    Lost {
        /// Whether the member may have started running the task.
        may_have_run: bool,
    },
    /// The member ran the task, but its output couldn't be delivered. The string gives the reason.
    #[error("done, but the output can't be sent: {0}")]
    NoOutput(String),
    /// This client is already serving the group's tasks through another call to `serve`.
    #[error("not done: this client is already serving the group's tasks")]
    IsServing,
    /// A general failure that any resource can report, such as a lost session. Use `is_not_done()` and
    /// `is_unknown()` to find out whether the operation may have taken effect.
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

atomix_resource::effect_methods!(GroupError);

impl HasEffect for GroupError {
    fn effect(&self) -> Effect {
        match self {
            GroupError::NotJoined(_)
            | GroupError::NoMember
            | GroupError::NotRun(_)
            | GroupError::IsServing => Effect::NotDone,
            GroupError::Lost { may_have_run: false } => Effect::NotDone,
            GroupError::Lost { may_have_run: true } => Effect::Unknown,
            GroupError::NoOutput(_) => Effect::Done,
            GroupError::Resource(error) => error.effect(),
        }
    }
}

impl HasEffect for JoinRefusal {
    fn effect(&self) -> Effect {
        match self {
            JoinRefusal::IsMember(_) | JoinRefusal::Moved | JoinRefusal::BadId | JoinRefusal::Full => {
                Effect::NotDone
            }
        }
    }
}

impl HasEffect for TaskRefusal {
    fn effect(&self) -> Effect {
        match self {
            TaskRefusal::NoMember
            | TaskRefusal::Dead
            | TaskRefusal::NotServed
            | TaskRefusal::Busy
            | TaskRefusal::Unreadable(_) => Effect::NotDone,
        }
    }
}

impl From<JoinRefusal> for GroupError {
    fn from(refusal: JoinRefusal) -> Self {
        GroupError::NotJoined(refusal)
    }
}

impl From<EncodingError> for GroupError {
    fn from(error: EncodingError) -> Self {
        ResourceError::with_effect_of(&error).into()
    }
}

impl From<StreamEnd> for GroupError {
    fn from(end: StreamEnd) -> Self {
        ResourceError::with_effect_of(&end).into()
    }
}

impl From<Denied> for GroupError {
    fn from(denied: Denied) -> Self {
        match denied {
            Denied::Refused(Refusal::Deleted) => ResourceError::Deleted.into(),
            // Not expected, because a group reports a rejected task as `TaskEnd::Refused`, not as a
            // `Refusal`.
            Denied::Refused(_) => ResourceError::with_effect_of(&denied).into(),
            Denied::Resource(error) => error.into(),
        }
    }
}

/// Returns a task's encoded output, or the error that explains why there is none.
pub(super) fn output(end: TaskEnd) -> Result<atomix_resource::Bytes, GroupError> {
    match end {
        TaskEnd::Done(output) => Ok(output),
        TaskEnd::Refused(refusal) => Err(GroupError::NotRun(refusal)),
        TaskEnd::Lost { may_have_run } => Err(GroupError::Lost { may_have_run }),
        TaskEnd::NoOutput(reason) => Err(GroupError::NoOutput(brief(reason))),
    }
}

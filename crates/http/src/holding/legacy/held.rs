//! A common interface to the different kinds of guards that a bound session can hold.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix::queue::op::Retry;
use atomix::queue::{Failure, TakenTask};
use atomix::resource::LocalTime;
use atomix::resource::encoding::Any;
use atomix::resource::limits::CLOCK_DRIFT;
use atomix::{DistributedMembershipGroup, Fencing, Leadership, LockGuard, Loss, Permit, ReadGuard, Session};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::item::Item;
use crate::holding::grant::{Cause, Ending, Grant, Kind};
use crate::problem::Result;
use crate::request::json::Data;

/// An in-flight command that ends a grant. It resolves to whether the session still held the grant.
pub(super) type Report = BoxFuture<'static, Result<bool>>;

/// Lengthens `time` to allow for clock drift. The result is guaranteed to elapse on any clock only after
/// `time` has elapsed on any other.
pub(super) fn extend_for_drift(time: Duration) -> Duration {
    time.mul_f64((1.0 + CLOCK_DRIFT) / (1.0 - CLOCK_DRIFT))
}

/// The earliest times at which a queue may deliver an item to another client, even if the session is still
/// open.
#[derive(Clone, Copy, Default)]
pub(super) struct Deadlines {
    pub(super) visibility_timeout: Option<LocalTime>,
    pub(super) limit: Option<LocalTime>,
}

impl Deadlines {
    pub(super) fn first(self) -> Option<LocalTime> {
        self.visibility_timeout.into_iter().chain(self.limit).min()
    }
}

/// A taken task that doesn't use up an attempt when it is dropped, because the caller may never have seen it.
pub(super) struct Claim(Option<Box<TakenTask<Any>>>);

impl Claim {
    pub(super) fn new(task: TakenTask<Any>) -> Self {
        Claim(Some(Box::new(task)))
    }

    pub(super) fn task(&self) -> &TakenTask<Any> {
        self.0.as_ref().expect("the task should be present until `into_task` or `drop` is called")
    }

    fn into_task(mut self) -> TakenTask<Any> {
        *self.0.take().expect("the task should be present until `into_task` or `drop` is called")
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        drop(self.0.take().map(|task| task.give_back()));
    }
}

/// The guard of a grant. Dropping it releases the grant.
pub(super) enum Held {
    Lock(LockGuard),
    Share(ReadGuard),
    Permits(Permit),
    Leadership(Leadership),
    Membership(DistributedMembershipGroup<Any>, String),
    Item(Box<Item>, Deadlines),
    Task(Claim, Deadlines),
}

impl Held {
    /// Returns why the grant was lost, or `None` if the session still holds it.
    pub(super) fn loss(&self, session: &dyn Session) -> Option<Cause> {
        let of_guard = |loss| match loss {
            Loss::Revoked => Cause::Revoked,
            Loss::Withdrawn => Cause::Withdrawn,
            _ => Cause::Lapsed,
        };
        let is_lost = match self {
            Held::Lock(guard) => return guard.loss().map(of_guard),
            Held::Share(guard) => return guard.loss().map(of_guard),
            Held::Permits(guard) => return guard.loss().map(of_guard),
            Held::Leadership(guard) => return guard.loss().map(of_guard),
            Held::Membership(group, _) => group.left().now_or_never().is_some(),
            Held::Item(item, _) => item.is_lost(session.now()),
            Held::Task(claim, _) => claim.task().valid_for().is_zero(),
        };
        let has_lapsed = session.valid_until() <= session.now();
        is_lost.then_some(if has_lapsed { Cause::Lapsed } else { Cause::Withdrawn })
    }

    pub(super) fn deadline(&self) -> Option<LocalTime> {
        match self {
            Held::Item(_, deadlines) | Held::Task(_, deadlines) => deadlines.first(),
            _ => None,
        }
    }

    /// Records that the caller may have seen the grant.
    pub(super) fn note_promise(&mut self) {
        if let Held::Item(item, _) = self {
            item.is_promised = true;
        }
    }

    /// Builds the `Grant` for this guard, leaving `valid_for_ms` and `data` unset.
    pub(super) fn describe(&self, grant: u64, kind: Kind, path: &str) -> Grant {
        let task = if let Held::Task(claim, _) = self { Some(claim.task().attempt()) } else { None };
        let fence = match self {
            Held::Lock(guard) => Some(guard.fencing_token()),
            Held::Leadership(guard) => Some(guard.fencing_token()),
            _ => task.map(Fencing::fencing_token),
        };
        Grant {
            member: if let Held::Membership(_, id) = self { Some(id.clone()) } else { None },
            task: task.map(|attempt| attempt.id().0),
            task_text: task.map(|attempt| attempt.id().0.to_string()),
            key: task.and_then(|attempt| attempt.key()).map(Into::into),
            group: task.and_then(|attempt| attempt.group()).map(Into::into),
            headers: task
                .map(|attempt| {
                    BTreeMap::from_iter(attempt.headers().map(|(name, value)| (name.into(), value.into())))
                })
                .filter(|headers| !headers.is_empty()),
            attempt: match self {
                Held::Item(item, _) => Some(item.attempts),
                _ => task.map(|attempt| attempt.number()),
            },
            is_last_attempt: task.map(|attempt| attempt.is_last()),
            ..Grant::new(grant, kind, path, fence)
        }
    }

    pub(super) fn data(&self) -> Option<Data> {
        match self {
            Held::Item(item, _) => Some(Data(item.value.clone())),
            Held::Task(claim, _) => Some(Data(Any::clone(claim.task()))),
            _ => None,
        }
    }

    /// Ends the grant. The command is sent immediately, without waiting for the returned future to be polled.
    pub(super) fn end(self, ending: Ending) -> Report {
        match (self, ending) {
            (Held::Lock(guard), _) => guard.unlock().map(|result| Ok(result.map(|()| true)?)).boxed(),
            (Held::Share(guard), _) => guard.unlock().map(|result| Ok(result.map(|()| true)?)).boxed(),
            (Held::Permits(guard), _) => guard.release().map(|result| Ok(result.map(|()| true)?)).boxed(),
            (Held::Leadership(guard), _) => guard.resign().map(|result| Ok(result.map(|()| true)?)).boxed(),
            (Held::Membership(group, _), _) => group.leave().map(|result| Ok(result?)).boxed(),
            (Held::Item(item, _), ending) => item.end(&ending),
            (Held::Task(claim, _), ending) => {
                let report = match ending {
                    Ending::Release => claim.into_task().give_back().boxed(),
                    Ending::Done => claim.into_task().done().boxed(),
                    Ending::Fail(error, Retry::Never) => {
                        claim.into_task().fail(Failure::permanent(error)).boxed()
                    }
                    Ending::Fail(error, Retry::After(delay)) => claim
                        .into_task()
                        .fail(Failure::retry_after(Duration::from_millis(delay), error))
                        .boxed(),
                    Ending::Fail(error, _) => claim.into_task().fail(error).boxed(),
                };
                report.map(|result| Ok(result?)).boxed()
            }
        }
    }

    /// Releases a grant that the caller never ended. For a task, this counts as a failed attempt, because the
    /// task may have crashed the caller's process.
    pub(super) fn abandon(self) {
        if let Held::Task(claim, _) = self {
            drop(
                claim
                    .into_task()
                    .fail(Failure::new("the worker's session ended, or the worker stopped renewing it")),
            );
        }
    }
}

//! What this process holds while a command runs: a lock, a share of a lock, permits, a task, a leadership or
//! a membership.

use std::time::Duration;

use atomix::collections::queue::Taken;
use atomix::coordination::{Permit, ReadGuard};
use atomix::resource::encoding::Any;
use atomix::{Error, Leadership, LockGuard, Loss};

/// A grant that this process holds while a command runs, and gives back afterwards.
pub(crate) trait Grant {
    /// Whether the client opens a new session, and gets the grant again, when its session has ended.
    const RECOVERS: bool = false;
    /// Probable reasons of a loss, for the error message.
    const LOSS: &'static str =
        "it was deleted, the cluster was unreachable, or the cluster was restored from a backup or a copy";

    /// Returns for how long no other client can have the grant. Zero if that is uncertain.
    fn valid_for(&self) -> Duration;

    /// Resolves when the grant is lost.
    fn lost(&self) -> impl Future<Output = ()>;

    /// Returns why the grant is lost, if that is known.
    fn loss(&self) -> Option<Loss> {
        None
    }

    /// Gives the grant back. `has_succeeded` is true if the command has exited with 0.
    async fn give_back(self, has_succeeded: bool) -> Result<(), Error>;
}

/// Implements [`Grant`] by the methods of a guard, and a function that gives the guard back.
macro_rules! grant {
    ($guard:ty, $loss:expr, $give_back:expr) => {
        impl Grant for $guard {
            fn valid_for(&self) -> Duration {
                <$guard>::valid_for(self)
            }

            fn lost(&self) -> impl Future<Output = ()> {
                <$guard>::lost(self)
            }

            fn loss(&self) -> Option<Loss> {
                $loss(self)
            }

            async fn give_back(self, has_succeeded: bool) -> Result<(), Error> {
                $give_back(self, has_succeeded).await.map_err(Error::from)
            }
        }
    };
}

grant!(LockGuard, LockGuard::loss, |guard, _| LockGuard::unlock(guard));
grant!(ReadGuard, ReadGuard::loss, |guard, _| ReadGuard::unlock(guard));
grant!(Permit, Permit::loss, |permit, _| Permit::release(permit));
grant!(Leadership, Leadership::loss, |leadership, _| Leadership::resign(leadership));
grant!(Taken<Any>, |_| None, finish_task);

async fn finish_task(task: Taken<Any>, has_succeeded: bool) -> Result<(), Error> {
    if !has_succeeded {
        return Ok(task.fail().await?);
    }
    let late = "the queue took the task back, because the command took too long";
    if task.done().await? { Ok(()) } else { Err(Error::Refused(late.into())) }
}

//! The things that this process can hold while a command runs: an exclusive or shared lock, permits, a task,
//! a leadership or a group membership.

use std::time::Duration;

use atomix::collections::queue::Taken;
use atomix::coordination::{Permit, ReadGuard};
use atomix::resource::encoding::Any;
use atomix::{Error, Leadership, LockGuard, Loss};

/// Something that this process holds while a command runs, and releases afterward.
pub(crate) trait Grant {
    /// Whether the client opens a new session and reacquires the grant after losing its session.
    const RECOVERS: bool = false;
    /// The likely reasons for losing the grant, for use in an error message.
    const LOSS: &'static str = "the resource was deleted, the cluster was unreachable, or the cluster was restored from a \
         backup or a copy";

    /// Returns how much longer the grant is guaranteed not to pass to another client, or zero if there is no
    /// such guarantee.
    fn valid_for(&self) -> Duration;

    /// Resolves when the grant is lost.
    fn lost(&self) -> impl Future<Output = ()>;

    /// Returns the reason why the grant was lost, if it is known.
    fn loss(&self) -> Option<Loss> {
        None
    }

    /// Releases the grant. `has_succeeded` is `true` if the command exited with code 0.
    async fn give_back(self, has_succeeded: bool) -> Result<(), Error>;
}

/// Implements [`Grant`] for a guard type, given one function that returns the reason for a loss and another
/// that releases the guard.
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
    let late = "the command ran for too long, so the queue took the task back";
    if task.done().await? { Ok(()) } else { Err(Error::Refused(late.into())) }
}

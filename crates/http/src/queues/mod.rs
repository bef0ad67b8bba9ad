//! The queue and task routes that don't need a session. See `holding::takes` for the others.
//!
//! Each write is a single command, so it can be retried with an idempotency key. The exceptions are reviving or
//! discarding all dead tasks, which doesn't accept a key, and running a schedule, which doesn't need one.
//!
//! Handles are always opened without settings, so that an existing queue keeps the ones that it has.

mod items;
mod listing;
mod outcomes;
mod schedules;
mod settings;
mod tasks;

use atomix::resource::encoding::Any;
use atomix::{DistributedQueue, DistributedTaskQueue};

pub(crate) use self::listing::{Counts, counts_of};
pub(crate) use self::schedules::unrecorded_routes;
use crate::gateway::Routes;

pub(crate) type Queue = DistributedQueue<Any>;
pub(crate) type TaskQueue = DistributedTaskQueue<Any>;

pub(crate) fn routes() -> Routes {
    items::routes()
        .merge(tasks::routes())
        .merge(listing::routes())
        .merge(outcomes::routes())
        .merge(schedules::routes())
        .merge(settings::routes())
}

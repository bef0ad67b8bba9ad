//! The queue and task routes that don't need a session. See `holding::takes` for the others.
//!
//! Most writes are a single command, so they can be retried with an idempotency key. The exceptions are reviving
//! or discarding all dead tasks, which doesn't accept a key, and the [`unrecorded_routes`].
//!
//! Handles are always opened without settings, so that an existing queue keeps the ones that it has.

mod groups;
mod items;
mod listing;
mod outcomes;
mod schedules;
mod settings;
mod steps;
mod tasks;
mod undoing;

use atomix::resource::encoding::Any;
use atomix::{DistributedQueue, DistributedTaskQueue};

pub(crate) use self::listing::{Counts, counts_of};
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
        .merge(undoing::routes())
}

/// Returns the routes that are safe to repeat without an idempotency record.
pub(crate) fn unrecorded_routes() -> Routes {
    schedules::unrecorded_routes().merge(steps::routes()).merge(groups::routes())
}

//! Queues and tasks, as far as they need no session. Each write is one command, so it can be repeated by a
//! key.
//!
//! All handles open without settings, so an existing queue keeps its own.

mod items;
mod listing;
mod outcomes;
mod settings;
mod tasks;

use atomix::resource::encoding::Any;
use atomix::{DistributedQueue, DistributedTaskQueue};

use crate::gateway::Routes;

pub(crate) type Queue = DistributedQueue<Any>;
pub(crate) type TaskQueue = DistributedTaskQueue<Any>;

pub(crate) fn routes() -> Routes {
    items::routes()
        .merge(tasks::routes())
        .merge(listing::routes())
        .merge(outcomes::routes())
        .merge(settings::routes())
}

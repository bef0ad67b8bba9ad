//! The contract tables for all handles.
//!
//! In a row, `x` is the [`Input`](crate::contract::frame::Input) that supplies the arguments. The table's
//! `reset` function runs before each call.

mod bus;
mod client;
mod group;
mod journal;
mod locks;
mod map;
mod own;
mod permissions;
mod queues;
mod rate_limiter;
mod sets;
mod shards;
mod tasks;
mod topic;
mod transactions;
mod variables;

use std::time::Duration;

use atomix::resource::{Registry, Ttl};

use crate::contract::frame::Table;

pub(crate) fn all() -> Vec<Table> {
    vec![
        map::map(),
        map::streams_and_views(),
        sets::set(),
        sets::multimap(),
        queues::queue(),
        queues::task_queue(),
        queues::idle_task_queue(),
        tasks::tasks(),
        tasks::task_results(),
        variables::value(),
        variables::long(),
        variables::ids(),
        locks::lock(),
        locks::read_write_lock(),
        locks::semaphore(),
        locks::barrier(),
        locks::latch(),
        locks::election(),
        shards::election_with_data(),
        shards::shards(),
        group::group(),
        group::member(),
        group::hanging_member(),
        topic::topic(),
        bus::bus(),
        bus::closed_bus(),
        permissions::permissions(),
        permissions::cleared_permissions(),
        transactions::builder(),
        transactions::closure(),
        transactions::map(),
        transactions::set(),
        transactions::multimap(),
        transactions::queue(),
        transactions::value(),
        transactions::long(),
        transactions::topic(),
        own::shelf(),
        client::openings(),
        client::management(),
        rate_limiter::rate_limiter(),
        journal::journal(),
    ]
}

/// Adds the kinds that a server does not know by itself.
pub(crate) fn register(registry: Registry) -> Registry {
    registry.with::<own::Shelf>()
}

/// Returns whether an entry has most of this time left. Of a longer time than a century, a century is enough.
fn lasts(ttl: Ttl, time: Duration) -> bool {
    ttl.remaining().is_some_and(|remaining| remaining > (time / 2).min(Duration::from_secs(u32::MAX.into())))
}

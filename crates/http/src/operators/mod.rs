//! Routes with which operators inspect and manage the cluster.

#[cfg(unix)]
mod controls;
mod doctor;
mod participants;
mod queues;
mod resources;
mod sessions;
mod shards;
mod status;
mod survey;

#[cfg(unix)]
pub use self::controls::Controls;
pub(crate) use self::survey::Survey;
use crate::gateway::{Routes, Shared};
use crate::problem::{Problem, Result};

const PAGE_ROWS: usize = 1_000;
const MAX_PAGE_ROWS: usize = 10_000;

/// The maximum number of concurrent doctor runs.
pub(crate) const EXAMINATIONS: usize = 2;

#[cfg_attr(not(unix), expect(unused_variables, reason = "server controls are only available on Unix"))]
pub(crate) fn routes(shared: &Shared) -> Routes {
    let routes = status::routes().merge(doctor::routes()).merge(resources::routes()).merge(queues::routes());
    let routes = routes.merge(sessions::routes()).merge(shards::routes()).merge(participants::routes());
    #[cfg(unix)]
    if let Some(controls) = &shared.controls {
        return routes.merge(controls::routes(controls.clone()));
    }
    routes
}

/// Validates the `limit` parameter and applies its default.
fn page_rows(limit: Option<usize>) -> Result<usize> {
    match limit.unwrap_or(PAGE_ROWS) {
        rows @ 1..=MAX_PAGE_ROWS => Ok(rows),
        _ => Err(Problem::malformed(format!("`limit` must be between 1 and {MAX_PAGE_ROWS}"))),
    }
}

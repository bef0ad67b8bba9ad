//! The files of the dashboard.

use axum::Router;

pub(crate) fn files() -> Router {
    Router::new()
}

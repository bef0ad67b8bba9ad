//! Runs on clients: what the handle of a resource is written with.
//!
//! A [`Handle`](crate::Handle) opens a resource, submits its operations and receives its events. If the
//! client recovers, the handle opens the resource again in each later session.

pub(crate) mod call;
pub(crate) mod configuration;
pub(crate) mod current_or_legacy;
pub(crate) mod deferred;
pub(crate) mod handle;
pub(crate) mod instance;
pub(crate) mod joinable;
pub mod management;
pub(crate) mod opening;
pub(crate) mod per_session;
pub(crate) mod retry;
mod sizes;
pub mod stream;
pub(crate) mod value_watch;
pub(crate) mod view;
pub(crate) mod waiting;

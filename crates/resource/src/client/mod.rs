//! The client-side building blocks for resource handles.
//!
//! A [`Handle`](crate::Handle) opens a resource, submits its operations and receives its events. If the
//! client uses session recovery, the handle reopens the resource in each new session.

pub(crate) mod call;
pub(crate) mod configuration;
pub(crate) mod deferred;
pub(crate) mod delegation;
mod docs;
pub(crate) mod fencing;
#[doc(hidden)]
pub mod generated;
pub(crate) mod grant;
pub(crate) mod handle;
pub(crate) mod idempotency;
pub(crate) mod instance;
pub(crate) mod joinable;
pub mod management;
pub(crate) mod meters;
pub(crate) mod opening;
pub(crate) mod own_writes;
pub(crate) mod per_session;
pub(crate) mod permissions;
pub(crate) mod reservations;
pub(crate) mod retry;
pub(crate) mod revocation;
mod sizes;
pub mod stream;
pub(crate) mod transaction;
pub(crate) mod unwritten;
pub(crate) mod value_watch;
pub(crate) mod view;
pub(crate) mod waiting;

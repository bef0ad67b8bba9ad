//! What only earlier releases need. Each module names the last release that needs it.
//!
//! A replaced rule for log entries needs the private state that it changes, so it is in a module `legacy` beside
//! that state, such as `server/delegation/legacy.rs`. A rule that a release has only added is behind a check of
//! its [`Feature`](atomix_protocol::feature::Feature), whose table names the release.

pub(crate) mod kinds;
pub(crate) mod names;
pub(crate) mod turns;

//! Checks that the calls of concurrent clients are consistent with a sequential reference model.
//!
//! A [`Client`] records each call, along with its effect on a [`Table`]. After the run, a search looks for a
//! single order of all calls in which the table produces the recorded responses and events. The order must
//! follow these rules:
//!
//! - A successful call appears exactly once, at some point between its start and its end.
//! - A call that was *not done* doesn't appear. A call whose effect is *unknown* appears at most once.
//! - Each client's calls keep their order, even if they were in flight at the same time.
//! - A sequential or causal read may be placed before its start, but not before its client's previous call.
//! - A watch receives every change in order. Unless the watch has ended, it must have received a change by
//!   the time a later write from its client returns.

mod client;
mod history;
mod search;
mod table;

pub(crate) use self::client::{Client, Pending, Subject, check_subject, marks_of};
pub(crate) use self::table::{ALL_KEYS, Change, Table};

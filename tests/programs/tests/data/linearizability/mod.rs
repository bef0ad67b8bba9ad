//! Checks that the calls of concurrent clients fit one reference model.
//!
//! A [`Client`] records each call with what it does to a [`Table`]. After the run, a search looks for one
//! order of all calls in which the table gives the recorded replies and causes the recorded events:
//!
//! - A call that has succeeded is in the order once, between its beginning and its end.
//! - A call that was *not done* is not in it. A call with an *unknown* effect is in it at most once.
//! - The calls of one client keep their order, also if they were in progress together.
//! - A sequential or causal read may lie before its beginning, but not before its client's previous call.
//! - A watch gets each change in order. It has a change when a later write of its client returns, or has
//!   ended.

mod client;
mod history;
mod search;
mod table;

pub(crate) use self::client::{Client, Pending, Subject, check_subject, marks_of};
pub(crate) use self::table::{ALL_KEYS, Change, Table};

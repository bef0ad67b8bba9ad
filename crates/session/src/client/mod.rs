//! What runs on a client.
//!
//! `core` makes all decisions of one session, and `shared` puts it behind a lock. Resource handles see only
//! the trait in `session`. `recovery` joins the successive sessions of a client into one.

mod ascending;
pub(crate) mod completion;
pub mod core;
pub(crate) mod locals;
pub mod marks;
pub(crate) mod outcome;
pub(crate) mod recovery;
pub(crate) mod session;
pub(crate) mod shared;

//! The client side of a session.
//!
//! `core` is the state machine that makes all decisions for one session, and `shared` puts it behind a lock
//! so that resource handles and the I/O driver can both use it. Handles see only the `Session` trait in
//! `session`. `recovery` presents a client's successive sessions as a single one.

mod ascending;
pub(crate) mod completion;
pub mod core;
pub(crate) mod held_back;
pub(crate) mod locals;
pub mod marks;
pub(crate) mod outcome;
pub(crate) mod recovery;
pub(crate) mod session;
pub(crate) mod shared;

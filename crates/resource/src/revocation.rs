//! Lets an operator take a lock, permits or a leadership away from its holder, or end a session.
//!
//! Revocation never lets the old holder and the next holder overlap. It works as follows:
//!
//! 1. The cluster sends the holder an event, and the holder's guard is lost immediately. When the holder
//!    releases what it holds, the next request in the queue gets it.
//! 2. If the holder doesn't release it within a grace period, the cluster *expels* the holder's session.
//!    [`end_session`] expels a session without a grace period.
//! 3. The leader stops confirming an expelled session, so the session expires after its timeout. By then, its
//!    client no longer relies on it. Only at that point does the cluster give what the session held to other
//!    clients.
//!
//! The progress of a revocation is part of the replicated state, so the revocation continues even if the
//! leader changes or the operator disconnects.

pub use crate::client::revocation::{
    EndingSession, Handover, Revocation, Revoked, RevokedHolder, end_session, revoke,
};

//! An operator takes a lock, permits or a leadership away from its holder, or ends a session.
//!
//! No two holders overlap (L19):
//!
//! 1. The holder gets an event, and its guard is lost at once. When the holder gives the grant back, the next
//!    request in the queue gets it.
//! 2. If the holder keeps the grant beyond a grace period, the cluster *expels* its session. [`end_session`]
//!    does so at once.
//! 3. The leader confirms no contact of an expelled session. So the session expires after its timeout, when
//!    its client no longer counts on it. Only then do its grants go to others.
//!
//! All steps are part of the replicated state. They go on after a change of leader, and without the operator.

pub use crate::client::revocation::{
    EndingSession, Handover, Revocation, Revoked, RevokedHolder, end_session, revoke,
};

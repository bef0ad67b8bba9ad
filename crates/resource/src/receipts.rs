//! Idempotency keys: a write takes effect at most once, also if another session repeats it (M11).
//!
//! A session applies each of its commands once. That does not help a gateway whose caller repeats a request
//! at another gateway. So the servers keep a *receipt* for each key, with the index and the reply of the
//! write. A repeat gets these, and changes nothing.
//!
//! This module is for gateways. A [`KeyedRequest`] covers one command, and many methods of handles send
//! several.

pub use crate::client::receipts::{Finding, Keyable, KeyedRequest};
pub use crate::state::receipts::changed_reply;
pub use crate::wire::receipts::{KEPT_FOR, LEVEL, MOST_BYTES, NOTE_BYTES};

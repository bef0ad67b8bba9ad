//! Idempotency keys, which make a write take effect at most once even if it is retried in another session.
//!
//! A session already ensures that each of its commands is applied only once. That isn't enough for a gateway,
//! because its caller may retry a request through another gateway, which has a different session. The servers
//! therefore keep an idempotency record for each key, with the entry number and the response of
//! the original write. A retry gets that index and response, and changes nothing.
//!
//! A record lasts ten minutes, so records limit the rate of writes. A caller avoids that by
//! [numbering](KeyedRequest::numbered) its writes, which makes each record replace the previous one.
//!
//! This module is intended for gateways rather than applications. A [`KeyedRequest`] covers a single command,
//! whereas many handle methods send several.

pub use crate::client::idempotency::{Finding, Keyable, KeyedRequest, accepts_numbers, record_usage};
pub use crate::state::idempotency::changed_reply;
pub use crate::wire::idempotency::{KEPT_FOR, LEVEL, MOST_BYTES, NOTE_BYTES, RecordUsage};

//! Extracts the `Idempotency-Key` header, which tells a retry of a request for a grant from a new request.

use axum::extract::FromRequestParts;
use axum::http::HeaderName;
use axum::http::request::Parts;
use utoipa::IntoParams;

use super::opening::random;
use crate::problem::{Problem, Result};
use crate::request::single;

const KEY: HeaderName = HeaderName::from_static("idempotency-key");
pub(super) const KEY_BYTES: usize = 255;

/// The idempotency key that identifies a take within its session.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub(super) struct TakeKey {
    /// A unique string for each item or task that the session takes. Retrying with the same key returns the
    /// same grant. Once a request has returned status 204, you need a new key.
    #[param(rename = "Idempotency-Key", min_length = 1, max_length = 255)]
    pub(super) key: String,
}

impl<S: Send + Sync> FromRequestParts<S> for TakeKey {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let key = single(&parts.headers, &KEY)?.filter(|key| (1..=KEY_BYTES).contains(&key.len()));
        let remedy = "the `Idempotency-Key` header is missing or invalid: send a new key of 1 to 255 bytes each \
            time you take an item or task, and reuse it only to retry";
        key.map(|key| TakeKey { key: key.into() }).ok_or_else(|| Problem::malformed(remedy))
    }
}

/// The idempotency key of a request for a lock, permits or a leadership.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub(super) struct ContenderKey {
    /// A unique string, such as a UUID, that makes this request safe to retry. If the session already holds
    /// the grant or is waiting for it, only a request with the same key succeeds.
    #[param(rename = "Idempotency-Key", value_type = Option<String>, nullable = false,
        min_length = 1, max_length = 255)]
    pub(super) key: String,
}

impl<S: Send + Sync> FromRequestParts<S> for ContenderKey {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let key = match single(&parts.headers, &KEY)? {
            Some(key) if (1..=KEY_BYTES).contains(&key.len()) => key.into(),
            Some(_) => return Err(Problem::malformed("`Idempotency-Key` must have 1 to 255 bytes")),
            // A request without a key is never a retry, so give it a key that no other request has.
            None => random()?.to_string(),
        };
        Ok(ContenderKey { key })
    }
}

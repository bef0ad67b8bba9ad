//! The `Atomix-Session` header, which identifies the session that a request belongs to.

use axum::extract::FromRequestParts;
use axum::http::HeaderName;
use axum::http::request::Parts;
use utoipa::IntoParams;

use super::SessionRequest;
use crate::callers::Caller;
use crate::problem::{Problem, Result};
use crate::request::single;

const SESSION: HeaderName = HeaderName::from_static("atomix-session");

/// Describes the header that [`SessionRequest`] reads, for the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "the field is only used to generate the OpenAPI document")]
pub(super) struct SessionHeader {
    /// The `session` value returned by `POST /v1/sessions`.
    #[param(rename = "Atomix-Session", pattern = "^[0-9a-f]{48}$")]
    session: String,
}

impl<S: Send + Sync> FromRequestParts<S> for SessionRequest {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let caller = Caller::from_request_parts(parts, state).await?;
        let id = single(&parts.headers, &SESSION)?.unwrap_or_default();
        SessionRequest::of(id, caller).ok_or_else(|| {
            Problem::malformed(
                "the `Atomix-Session` header is missing or invalid: set it to the `session` value \
                 returned by `POST /v1/sessions`",
            )
        })
    }
}

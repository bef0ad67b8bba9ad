//! Determines the [`Style`] of JSON that a request uses and asks for.
//!
//! The query parameter asks for tags in both the request and the response. The header asks for them only in
//! the response, so a caller can send it with every request and still write plain JSON.

use axum::extract::Request;
use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa::openapi::path::Parameter;

use super::{params, single};
use crate::json::Style;
use crate::problem::{Problem, Result};

/// The name of the query parameter, which is also the value of both headers.
pub(super) const TAGGED: &str = "tagged";
const ACCEPT: HeaderName = HeaderName::from_static("atomix-accept");
const FORM: HeaderName = HeaderName::from_static("atomix-form");

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct TaggedParam {
    /// Treats the keys and values in the request and the response as tagged JSON. This can represent bytes as
    /// `{"$bytes": "BASE64"}`, and infinity as `{"$f64": "inf"}`.
    tagged: Option<bool>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "the field is only used to generate the OpenAPI document")]
struct AcceptHeader {
    /// Asks for tagged JSON in the response only. The response then has the header `Atomix-Form: tagged`.
    #[param(rename = "Atomix-Accept", nullable = false, pattern = "^tagged$")]
    accept: Option<String>,
}

/// Returns the OpenAPI descriptions of the query parameter and the header.
pub(crate) fn parameters() -> Vec<Parameter> {
    [TaggedParam::into_params(|| None), AcceptHeader::into_params(|| None)].concat()
}

pub(super) fn of(request: &Request) -> Result<Style> {
    let TaggedParam { tagged } = params::parse(request.uri(), |name| name == TAGGED)?;
    let is_request_tagged = tagged == Some(true);
    let accepted = single(request.headers(), &ACCEPT)?;
    if accepted.is_some_and(|form| !form.eq_ignore_ascii_case(TAGGED)) {
        return Err(Problem::malformed("`Atomix-Accept` must be `tagged`; omit the header for plain JSON"));
    }
    Ok(Style { is_request_tagged, is_response_tagged: is_request_tagged || accepted.is_some() })
}

/// Tells the caller if the response uses tags.
pub(super) fn announce(style: Style, mut response: Response) -> Response {
    if style.is_response_tagged {
        response.headers_mut().insert(FORM, HeaderValue::from_static(TAGGED));
    }
    response
}

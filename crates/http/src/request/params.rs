//! The path of a resource, and the parameters of a query.

use atomix::ResourceError;
use atomix::resource::is_valid_path;
use axum::extract::{FromRequestParts, Query, RawPathParams};
use axum::http::request::Parts;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use utoipa::IntoParams;

use crate::problem::{Problem, Result};

/// The resource that a route names as `{*path}`.
#[derive(IntoParams)]
#[into_params(names("path"), parameter_in = Path)]
pub(crate) struct At(
    /// Path of the resource, such as `config/prices`.
    #[param(example = "examples/one", min_length = 1)]
    pub(crate) String,
);

impl<S: Send + Sync> FromRequestParts<S> for At {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let params = RawPathParams::from_request_parts(parts, state).await.map_err(Problem::malformed)?;
        // The routes of a program that nests the router may have parameters before this one.
        let written = params.iter().last().map_or("", |(_, value)| value);
        let path = format!("/{}", written.strip_prefix('/').unwrap_or(written));
        if is_valid_path(&path) { Ok(At(path)) } else { Err(ResourceError::BadPath(path).into()) }
    }
}

/// The parameters of a query. `T` should deny unknown fields, so that a misspelled one is not ignored.
pub(crate) struct Params<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Params<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        // The parser would replace such bytes, so that different keys became one.
        if !is_text(parts.uri.query().unwrap_or_default()) {
            return Err(Problem::malformed("the query is not UTF-8: percent-encode the bytes of UTF-8"));
        }
        Query::try_from_uri(&parts.uri).map(|Query(params)| Params(params)).map_err(Problem::malformed)
    }
}

/// Refuses each parameter, for a route that has none.
pub(crate) type NoParams = Params<Nothing>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Nothing {}

fn is_text(query: &str) -> bool {
    percent_encoding::percent_decode_str(query).decode_utf8().is_ok()
}

//! Reads and writes JSON bodies.

use std::borrow::Cow;
use std::sync::Arc;

use atomix::json::{has_long_number, repeated_key, too_long_integer};
use atomix::resource::encoding::Any;
use atomix::resource::text::brief;
use axum::body::{Body, HttpBody};
use axum::extract::{FromRequest, Request};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;

use super::body_budget::BodyBudget;
use super::{sizes, whole_number};
use crate::gateway::Shared;
pub(crate) use crate::json::Data;
use crate::problem::{Code, Problem, Result};

/// A JSON request or response body. A request's `Content-Type` is ignored, because `curl -d` labels its data
/// as a form.
pub(crate) struct Json<T>(pub(crate) T);

impl<T: DeserializeOwned> FromRequest<Arc<Shared>> for Json<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, shared: &Arc<Shared>) -> Result<Self> {
        let budget = request.extensions().get::<Arc<BodyBudget>>().cloned();
        let bytes = read(request.into_body(), shared).await?;
        budget.map(|budget| budget.take(&bytes)).transpose()?;
        let text = str::from_utf8(&bytes).map_err(|_| Problem::malformed("the body is not UTF-8"))?;
        parse("the body", text.strip_prefix('\u{feff}').unwrap_or(text)).map(Json)
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        match serde_json::to_vec(&self.0) {
            Ok(mut body) => {
                body.push(b'\n');
                ([(CONTENT_TYPE, "application/json")], body).into_response()
            }
            Err(error) => {
                Problem::new(Code::ResultLost, format!("the result is not JSON: {error}")).into_response()
            }
        }
    }
}

/// Parses JSON, and rejects input that couldn't be stored faithfully, such as duplicate keys or integers with
/// more than 128 bits.
pub(crate) fn parse<T: DeserializeOwned>(what: &str, text: &str) -> Result<T> {
    if has_long_number(text)
        && let Some(integer) = too_long_integer(text)
    {
        return Err(Problem::malformed(format!(
            "the integer {} doesn't fit in 128 bits: send it as a string",
            brief(integer)
        )));
    }
    let parsed = with_whole_numbers(text).map_err(|error| {
        let remedy = if error.is_data() { "" } else { "; send JSON, with strings in double quotes" };
        Problem::malformed(format!("{what} can't be read: {error}{remedy}"))
    })?;
    if text.contains('{')
        && let Ok(any) = serde_json::from_str::<Any>(text)
        && let Some(key) = repeated_key(&any)
    {
        return Err(Problem::malformed(format!("{what} has the key \"{}\" twice: remove one", brief(key))));
    }
    Ok(parsed)
}

/// Parses JSON, accepting a number like `1500.0` where an integer is expected, as JSON Schema does. Floats in
/// user data remain floats.
fn with_whole_numbers<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    /// An upper bound on the number of integer fields in a request body.
    const INTEGERS: usize = 32;
    let mut text = Cow::Borrowed(text);
    for _ in 0..INTEGERS {
        let error = match serde_json::from_str(&text) {
            Err(error) if error.is_data() => error,
            parsed => return parsed,
        };
        // The error's position is just after the mismatched value. If that value is a whole number, rewrite
        // it as an integer and try again.
        let line: usize = text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
        let Some((head, rest)) = text.split_at_checked(line + error.column()) else { return Err(error) };
        let before = head.trim_end_matches(|c: char| c.is_ascii_digit() || ".eE+-".contains(c));
        let number = &head[before.len()..];
        let Some(integer) = whole_number(number).filter(|_| number.contains(['.', 'e', 'E'])) else {
            return Err(error);
        };
        text = format!("{before}{integer}{rest}").into();
    }
    serde_json::from_str(&text)
}

/// Reads a request body, enforcing the gateway's limits on size, total memory and time.
pub(crate) async fn read(body: Body, shared: &Shared) -> Result<Vec<u8>> {
    let limits = &shared.limits;
    let too_large = |bytes: u64| {
        let max = limits.body_bytes;
        let max_command = shared.reception.command_bytes();
        let detail = format!(
            "the request body is too large (at least {bytes} bytes). The limit is {max} bytes as sent and \
             {max_command} bytes after encoding (`max-command-bytes`). Send less data per request"
        );
        Problem::new(Code::TooLarge, detail)
    };
    if body.size_hint().lower() > limits.body_bytes as u64 {
        return Err(too_large(body.size_hint().lower()));
    }
    let reading = async {
        let mut chunks = body.into_data_stream();
        let mut bytes = Vec::new();
        let mut held = None::<SemaphorePermit<'_>>;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk
                .map_err(|error| Problem::malformed(format!("the request body is incomplete: {error}")))?;
            if bytes.len() + chunk.len() > limits.body_bytes {
                return Err(too_large((bytes.len() + chunk.len()) as u64));
            }
            let permit = shared.arriving.try_acquire_many(u32::try_from(chunk.len()).unwrap_or(u32::MAX));
            let permit = permit.map_err(|_| {
                Problem::new(
                    Code::Limit,
                    "this server is receiving too much request data at the same time: retry shortly",
                )
            })?;
            match &mut held {
                Some(earlier) => earlier.merge(permit),
                None => held = Some(permit),
            }
            bytes.extend_from_slice(&chunk);
        }
        sizes::note_body(bytes.len());
        Ok(bytes)
    };
    let slow =
        |_| Problem::new(Code::SlowBody, format!("the body did not arrive within {:?}", limits.body_time));
    timeout(limits.body_time, reading).await.map_err(slow)?
}

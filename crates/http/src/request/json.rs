//! JSON in bodies of requests and responses.

use std::sync::Arc;

use atomix::json::{repeated_key, too_long_integer};
use atomix::resource::encoding::Any;
use atomix::resource::text::brief;
use axum::body::{Body, HttpBody};
use axum::extract::{FromRequest, Request};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer, ser};
use serde_json::value::RawValue;
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;
use utoipa::ToSchema;

use super::room::Room;
use crate::gateway::Shared;
use crate::problem::{Code, Problem, Result};

/// Any JSON value.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(transparent)]
#[schema(value_type = Value)]
pub(crate) struct Data(pub(crate) Any);

/// Also prints what JSON lacks, such as a map whose keys are lists.
impl Serialize for Data {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        RawValue::from_string(self.0.to_string()).map_err(ser::Error::custom)?.serialize(serializer)
    }
}

/// A body of JSON. In a request, its `Content-Type` does not count, because `curl -d` sends that of a form.
pub(crate) struct Json<T>(pub(crate) T);

impl<T: DeserializeOwned> FromRequest<Arc<Shared>> for Json<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, shared: &Arc<Shared>) -> Result<Self> {
        let room = request.extensions().get::<Arc<Room>>().cloned();
        let bytes = read(request.into_body(), shared).await?;
        room.map(|room| room.take(&bytes)).transpose()?;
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

/// Parses JSON. Refuses what would be stored as something else than was written.
pub(crate) fn parse<T: DeserializeOwned>(what: &str, text: &str) -> Result<T> {
    // The exact check is slow, and no integer of fewer than 19 digits is too long.
    let has_long_number =
        text.as_bytes().split(|byte| !byte.is_ascii_digit()).any(|digits| digits.len() >= 19);
    if has_long_number && let Some(integer) = too_long_integer(text) {
        return Err(Problem::malformed(format!(
            "the integer {} has more than 64 bits: send text",
            brief(integer)
        )));
    }
    let parsed = serde_json::from_str(text).map_err(|error| {
        let remedy = if error.is_data() { "" } else { "; send JSON, in which text has double quotes" };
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

/// Reads a body within the gateway's limits.
pub(crate) async fn read(body: Body, shared: &Shared) -> Result<Vec<u8>> {
    let limits = &shared.limits;
    let too_large =
        || Problem::new(Code::TooLarge, format!("a body may have {} bytes: send less", limits.body_bytes));
    if body.size_hint().lower() > limits.body_bytes as u64 {
        return Err(too_large());
    }
    let reading = async {
        let mut chunks = body.into_data_stream();
        let mut bytes = Vec::new();
        let mut room = None::<SemaphorePermit<'_>>;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| Problem::malformed(format!("the body is cut off: {error}")))?;
            if bytes.len() + chunk.len() > limits.body_bytes {
                return Err(too_large());
            }
            let permit = shared.arriving.try_acquire_many(u32::try_from(chunk.len()).unwrap_or(u32::MAX));
            let permit =
                permit.map_err(|_| Problem::new(Code::Limit, "too many bodies arrive at once: try again"))?;
            match &mut room {
                Some(earlier) => earlier.merge(permit),
                None => room = Some(permit),
            }
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    };
    let slow =
        |_| Problem::new(Code::SlowBody, format!("the body did not arrive within {:?}", limits.body_time));
    timeout(limits.body_time, reading).await.map_err(slow)?
}

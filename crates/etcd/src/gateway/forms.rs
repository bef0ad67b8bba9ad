//! Encodes and decodes messages and errors in the two *forms* that a call can use, gRPC and JSON.

use std::pin::pin;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use http_body::Frame;
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tonic::codec::{BufferSettings, EncodeBody, Streaming};
use tonic::{Code, Status};
use tonic_prost::{ProstDecoder, ProstEncoder};

use super::{Result, refusals};
use crate::wire::json::Json;

/// The size of the header that precedes each gRPC message.
const PREFIX: usize = 5;
/// The initial size of the buffer for decoding streamed requests. Each open stream has one.
const BUFFER: usize = 256;

/// A message that has both a protobuf and a JSON encoding.
pub(super) trait Message: prost::Message + Json + Default + 'static {}

impl<M: prost::Message + Json + Default + 'static> Message for M {}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Grpc,
    Json,
}

impl Form {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let is_grpc =
            headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        if is_grpc { Form::Grpc } else { Form::Json }
    }

    /// Decodes a request body that contains a single message.
    pub(super) fn decode<M: Message>(self, body: Bytes) -> Result<M> {
        match self {
            Form::Grpc => {
                let mut messages = grpc_messages(body.len(), usize::MAX, Body::from(body));
                // The body is already complete, so decoding never has to wait. It yields nothing only if
                // there is no message.
                let first = messages.next().now_or_never().flatten();
                first.unwrap_or_else(|| Err(refusals::own(Code::Internal, "the request has no message")))
            }
            Form::Json if body.trim_ascii().is_empty() => Ok(M::default()),
            Form::Json => from_json(serde_json::from_slice(without_mark(&body)).map_err(not_json)?),
        }
    }

    /// Decodes the messages of a request stream as they arrive.
    ///
    /// A gRPC message is limited to `max` bytes. A JSON message is rejected only if it is still incomplete
    /// once more than `max` bytes are buffered.
    pub(super) fn decode_all<M: Message>(self, body: Body, max: usize) -> BoxStream<'static, Result<M>> {
        if self == Form::Grpc {
            let too_large = |status: Status| {
                if status.code() == Code::OutOfRange { refusals::too_large() } else { status }
            };
            return grpc_messages(BUFFER, max, body).map_err(too_large).boxed();
        }
        let next = move |(mut parts, mut text): (axum::body::BodyDataStream, Vec<u8>)| async move {
            loop {
                let start = text.len() - without_mark(&text).len();
                let mut values = serde_json::Deserializer::from_slice(&text[start..]).into_iter();
                let incomplete = match values.next() {
                    Some(Ok(value)) => {
                        text = text.split_off(start + values.byte_offset());
                        return Ok(Some((from_json(value)?, (parts, text))));
                    }
                    Some(Err(error)) if !error.is_eof() => return Err(not_json(error)),
                    incomplete => incomplete,
                };
                if text.len() > max {
                    return Err(refusals::too_large());
                }
                match (parts.next().await, incomplete) {
                    (Some(part), _) => {
                        text.extend(part.map_err(|error| Status::cancelled(error.to_string()))?)
                    }
                    (None, Some(Err(error))) => return Err(not_json(error)),
                    (None, _) => return Ok(None),
                }
            }
        };
        stream::try_unfold((body.into_data_stream(), Vec::new()), next).boxed()
    }

    /// Encodes a response. `length` must be the size of its protobuf encoding.
    pub(super) fn encode<M: Message>(self, reply: M, length: usize, is_streamed: bool) -> Bytes {
        if self == Form::Grpc {
            // Use a new encoder for each response. An encoder never shrinks its buffer, so an idle stream
            // would otherwise hold on to the memory of its largest response.
            let encoder = ProstEncoder::new(BufferSettings::new(PREFIX + length, 0));
            let mut body = pin!(EncodeBody::new_client(encoder, stream::iter([Ok(reply)]), None, None));
            let frame = body.frame().now_or_never().flatten().and_then(|frame| frame.ok()?.into_data().ok());
            return frame.expect(
                "the response should fit in one gRPC message because its size was already \
                checked",
            );
        }
        let (open, close): (&[u8], &[u8]) = if is_streamed { (b"{\"result\":", b"}\n") } else { (b"", b"") };
        let mut text = open.to_vec();
        reply.write(&mut text, &[]);
        text.extend_from_slice(close);
        text.into()
    }

    /// Returns the frame that ends a response body: the trailers for gRPC, or the error, if any, for JSON.
    pub(super) fn end(self, outcome: Result<()>) -> Option<Frame<Bytes>> {
        match (self, outcome) {
            (Form::Grpc, outcome) => {
                let mut trailers = HeaderMap::new();
                // `add_header` fails only on an invalid header value, and it escapes the status message.
                _ = outcome.err().unwrap_or_else(|| Status::ok("")).add_header(&mut trailers);
                Some(Frame::trailers(trailers))
            }
            (Form::Json, Ok(())) => None,
            (Form::Json, Err(error)) => Some(Frame::data(format!("{}\n", streamed_error(&error)).into())),
        }
    }

    pub(super) fn respond(self, body: Body) -> Response {
        let kind = if self == Form::Grpc { "application/grpc" } else { "application/json" };
        ([(CONTENT_TYPE, HeaderValue::from_static(kind))], body).into_response()
    }

    /// Builds the HTTP response for a call that failed before it sent any message.
    pub(super) fn refuse(self, error: Status, is_streamed: bool) -> Response {
        metrics::counter!(super::upkeep::ERRORS, "code" => format!("{:?}", error.code())).increment(1);
        if self == Form::Grpc {
            return error.into_http();
        }
        let body = if is_streamed {
            streamed_error(&error)
        } else {
            json!({ "error": error.message(), "code": error.code() as i32, "message": error.message() })
        };
        (http_status(error.code()), self.respond(body.to_string().into())).into_response()
    }
}

fn grpc_messages<M: Message>(buffer: usize, max: usize, body: Body) -> Streaming<M> {
    Streaming::new_request(
        ProstDecoder::new(BufferSettings::new(buffer, 0)),
        body,
        None,
        Some(max.min(4 << 20)),
    )
}

/// Strips the byte order mark that some editors add at the start of a file.
fn without_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}

fn not_json(error: serde_json::Error) -> Status {
    refusals::own(
        Code::InvalidArgument,
        format!(
            "the request is invalid JSON or is nested too deeply: \
        {error}"
        ),
    )
}

fn from_json<M: Message>(value: Value) -> Result<M> {
    M::read(value, &[])
        .map_err(|problem| refusals::own(Code::InvalidArgument, format!("the request {problem}")))
}

fn streamed_error(error: &Status) -> Value {
    let status = http_status(error.code());
    json!({ "error": {
        "grpc_code": error.code() as i32,
        "http_code": status.as_u16(),
        "message": error.message(),
        "http_status": status.canonical_reason(),
    } })
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::OutOfRange | Code::FailedPrecondition => StatusCode::BAD_REQUEST,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Cancelled | Code::DeadlineExceeded => StatusCode::REQUEST_TIMEOUT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

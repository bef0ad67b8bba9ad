//! Implements the `Idempotency-Key` header, which ensures that a write takes effect at most once and that
//! every retry gets the original response.
//!
//! The cluster stores the idempotency records, so a retry can go to any server. The handler runs again for
//! each retry. Its write receives the original reply from the record, so the handler builds the same
//! response.
//!
//! A handler can also reach a final response without creating a record, for example if a transaction's
//! condition isn't met. The gateway then *closes* the key by storing that response as the record's *note*.
//! Otherwise, an earlier attempt that is still in flight could take effect later.
//!
//! A key can carry a *number*. The gateway passes it to the cluster, but otherwise treats the whole key as a
//! plain one, exactly as an older gateway does.

use std::sync::Arc;

use atomix::resource::idempotency::{Finding, KEPT_FOR, KeyedRequest, MOST_BYTES, NOTE_BYTES};
use axum::body::{Body, to_bytes};
use axum::extract::{FromRequestParts, Request, State};
use axum::http::header::{CONTENT_TYPE, IF_MATCH, IF_NONE_MATCH};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde_json::json;
use utoipa::IntoParams;
use utoipa::openapi::RefOr;

use super::body_budget::BodyBudget;
use super::conditions::single;
use super::{At, json};
use crate::callers::Caller;
use crate::gateway::{Routes, Shared};
use crate::problem::{Code, Outcome, PROBLEM_JSON, Problem, Result};

const KEY: HeaderName = HeaderName::from_static("idempotency-key");
const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");
const MAX_KEY: usize = 255;
/// The start of a key that carries a number.
const NUMBERED: &str = "atomix-numbered:";

tokio::task_local! {
    static IS_REPLAY: bool;
}

/// Returns `true` if the current request is being rerun to fetch the reply of an earlier write.
///
/// The handler must then open its resource even if that no longer exists, because only a write to the
/// resource's path can retrieve the reply from the idempotency record.
pub(crate) fn is_replay() -> bool {
    IS_REPLAY.try_get().unwrap_or(false)
}

/// Tells the idempotency middleware which resource a request writes to. A route without a `{*path}` parameter
/// adds this value to its response's extensions.
#[derive(Clone)]
pub(crate) enum Writes {
    /// The request only reads, so it needs no idempotency record and a retry simply runs again.
    Nothing,
    /// The request writes to the resource at this path, and possibly to others.
    At(String),
}

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "the field is only used to generate the OpenAPI document")]
struct KeyHeader {
    /// A unique string, such as a UUID, that makes this request safe to retry. For 10 minutes, a retry with
    /// the same key on any server returns the original response, with an `Idempotent-Replayed: true` header.
    /// Using the key for a different request fails with status 422.
    ///
    /// The cluster can store about 950 such keys per second. To write faster, number your writes with keys of
    /// the form `atomix-numbered:ID:NUMBER:RANDOM`, and make one write at a time with each ID. The cluster
    /// then keeps only the latest key of each ID, and rejects earlier ones with the code `stale-number`.
    #[param(rename = "Idempotency-Key", nullable = false, pattern = "^[!-~]{1,255}$")]
    key: Option<String>,
}

/// Adds support for idempotency keys to the writes in `routes`. Each of their handlers must send at most one
/// command or transaction.
pub(crate) fn repeatable(mut routes: Routes, shared: &Arc<Shared>) -> Routes {
    for item in routes.get_openapi_mut().paths.paths.values_mut() {
        for write in [&mut item.put, &mut item.post, &mut item.delete, &mut item.patch].into_iter().flatten()
        {
            let header = KeyHeader::into_params(|| None).into_iter().map(RefOr::T);
            write.parameters.get_or_insert_default().extend(header);
        }
    }
    routes.route_layer(from_fn_with_state(shared.clone(), with_key))
}

/// Returns `true` if a request is a write with an idempotency key.
pub(super) fn is_keyed<B>(request: &axum::http::Request<B>) -> bool {
    !request.method().is_safe() && request.headers().contains_key(KEY)
}

/// Returns the error response for a request that failed before the cluster could check its idempotency key.
///
/// The request may be a retry of a write that succeeded, so its effect is reported as *unknown*. Only a
/// malformed or oversized request remains *not done*, because earlier attempts would have failed too.
pub(crate) fn undecided(problem: Problem) -> Response {
    if problem.code.effect() != Outcome::NotDone || matches!(problem.code, Code::Malformed | Code::TooLarge) {
        return problem.into_response();
    }
    // Released Python clients match on this text, so never reword it.
    let mut detail = format!("{}; an earlier request with this key may have taken effect", problem.detail);
    if matches!(problem.code, Code::Unauthenticated | Code::Forbidden) {
        detail += ", so don't retry with a different access token, because the retry would be treated as a \
            new write";
    }
    Problem { detail, ..problem }.with_fields(json!({ "effect": Outcome::Unknown }))
}

async fn with_key(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Response {
    if !is_keyed(&request) {
        return next.run(request).await;
    }
    // Box the future so that requests without a key don't pay for its size.
    Box::pin(answer(&shared, request, next)).await.unwrap_or_else(undecided)
}

async fn answer(shared: &Shared, request: Request, next: Next) -> Result<Response> {
    let (mut parts, body) = request.into_parts();
    let mut caller = Caller::from_request_parts(&mut parts, &()).await?;
    let key = key_of(&parts)?.to_owned();
    let number = number_in(&key)?;
    let body = Bytes::from(json::read(body, shared).await?);
    // Count the body toward the memory budget here, so that it is counted exactly once. The handler may run
    // twice, or may not read the body at all.
    if let Some(budget) = parts.extensions.remove::<Arc<BodyBudget>>() {
        budget.take(&body)?;
    }
    let mut keyed = keyed_request(&caller, &key, &parts, &body);
    if let Some((id, number)) = number {
        let is_accepted = caller.accepts_numbers().await?;
        keyed = keyed.numbered(&[caller.identity().as_bytes(), id.as_bytes()], number, is_accepted);
    }
    caller.keyed = Some(keyed.clone());
    parts.extensions.insert(caller.clone());
    // The handler runs a second time only if storing its response under the key reveals that an earlier
    // attempt already performed the write.
    for is_replay in [false, true] {
        let run = next.clone().run(Request::from_parts(parts.clone(), Body::from(body.clone())));
        let mut response = IS_REPLAY.scope(is_replay, run).await;
        let finding = match (keyed.finding(), response.extensions_mut().remove::<Writes>()) {
            (Some(finding), _) => finding,
            (None, Some(Writes::Nothing)) => return Ok(response),
            (None, writes) => {
                if let Some(problem) = response.extensions().get::<Problem>()
                    && !is_final(problem.code)
                    // A transaction's size depends on the results of its reads, so an earlier attempt may
                    // have been within the size limit.
                    && (problem.code != Code::TooLarge || writes.is_none())
                {
                    return Err(problem.clone());
                }
                let path = match writes {
                    Some(Writes::At(path)) => path,
                    _ => At::from_request_parts(&mut parts, &()).await?.0,
                };
                let note = note_of(response).await?;
                response = response_of(&note);
                let session = caller.client().await?.atomix.session().await?;
                keyed.close(&*session, &path, note).await?
            }
        };
        if let Some(answer) = conclusion(finding, response) {
            return answer;
        }
    }
    Err(Problem::new(
        Code::Deleted,
        "the response to the original request is no longer available because one of the resources involved \
         was replaced",
    ))
}

/// Returns `true` if a problem is the request's final result, which retries with the same key should also
/// get.
fn is_final(code: Code) -> bool {
    matches!(code, Code::NotFound | Code::ConditionFailed | Code::Refused | Code::Fenced | Code::WrongKind)
}

/// Chooses the response based on what the cluster found for the idempotency key. Returns `None` if the
/// handler must run again.
fn conclusion(finding: Finding, response: Response) -> Option<Result<Response>> {
    let replayed = |response| ([(REPLAYED, "true")], response).into_response();
    Some(match finding {
        Finding::Recorded => Ok(response),
        Finding::Replayed(_) => Ok(replayed(response)),
        Finding::Noted(note) => Ok(replayed(response_of(&note))),
        Finding::Applied => return None,
        Finding::Reused => {
            let detail = "not done: this `Idempotency-Key` was already used for a different request; generate a \
                new key for each write";
            Ok(Problem::new(Code::KeyReused, detail).into_response())
        }
        Finding::Full => {
            let (minutes, mebibytes) = (KEPT_FOR.as_secs() / 60, MOST_BYTES >> 20);
            let detail = format!(
                "the idempotency records from the last {minutes} minutes have reached the {mebibytes} MiB \
                 storage limit: retry later, or number your writes"
            );
            Err(Problem::new(Code::Limit, detail))
        }
        Finding::StaleNumber => Err(Problem::new(
            Code::StaleNumber,
            "the ID in this `Idempotency-Key` was already used with this number or a higher one: if this is \
             the write's first attempt, send it again with a new ID",
        )),
        Finding::NeedsNumber => {
            Err(Problem::new(Code::Unavailable, "the cluster finished an upgrade during this request: retry"))
        }
        Finding::Unsupported => Err(Problem::new(
            Code::NeedsUpgrade,
            "this cluster doesn't support idempotency keys yet: upgrade all servers, and run `atomix \
             upgrade finish` if the upgrade is on hold",
        )),
    })
}

/// Returns the idempotency key of a request, for a route that recognizes retries itself.
pub(crate) fn optional_key(parts: &Parts) -> Result<Option<&str>> {
    parts.headers.contains_key(KEY).then(|| key_of(parts)).transpose()
}

fn key_of(parts: &Parts) -> Result<&str> {
    let text = single(&parts.headers, &KEY)?.unwrap_or_default();
    let key = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text);
    if (1..=MAX_KEY).contains(&key.len()) && key.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(key);
    }
    Err(Problem::malformed(format!(
        "`Idempotency-Key` must consist of 1 to {MAX_KEY} visible ASCII characters, such as a UUID"
    )))
}

/// Returns the writer's ID and the write's number, or `None` if `key` is a plain key.
fn number_in(key: &str) -> Result<Option<(&str, u64)>> {
    let Some(rest) = key.strip_prefix(NUMBERED) else { return Ok(None) };
    let mut fields = rest.splitn(3, ':').map(|field| Some(field).filter(|field| !field.is_empty()));
    if let [Some(id), Some(number), Some(_random)] = [(); 3].map(|()| fields.next().flatten())
        && let Ok(number) = number.parse()
    {
        return Ok(Some((id, number)));
    }
    Err(Problem::malformed(format!(
        "a numbered `Idempotency-Key` must have the form `{NUMBERED}ID:NUMBER:RANDOM`, with a decimal number \
         below 2^64"
    )))
}

fn keyed_request(caller: &Caller, key: &str, parts: &Parts, body: &[u8]) -> KeyedRequest {
    let fences = crate::fences::header_of(&parts.headers);
    let [if_match, if_none_match] =
        [IF_MATCH, IF_NONE_MATCH].map(|name| parts.headers.get(name).map_or(&[][..], HeaderValue::as_bytes));
    // This path excludes any prefix under which the application nested the router.
    let [method, path, query] =
        [parts.method.as_str(), parts.uri.path(), parts.uri.query().unwrap_or_default()].map(str::as_bytes);
    let request = [method, path, query, if_match, if_none_match, &fences, body];
    KeyedRequest::new(&[caller.identity().as_bytes(), key.as_bytes()], &request)
}

/// Encodes a response for storage in an idempotency record: the status as two big-endian bytes, followed by
/// the body. You must not change this format, because gateways of other versions read it.
async fn note_of(response: Response) -> Result<Bytes> {
    let status = response.status().as_u16().to_be_bytes();
    let body = to_bytes(response.into_body(), NOTE_BYTES - status.len()).await;
    let body = body.map_err(|error| {
        Problem::new(Code::Refused, format!("can't store the response for later retries: {error}"))
    })?;
    Ok([&status[..], &body].concat().into())
}

fn response_of(note: &Bytes) -> Response {
    let status = note.first_chunk().and_then(|status| StatusCode::from_u16(u16::from_be_bytes(*status)).ok());
    match status {
        None => Problem::new(
            Code::Unreadable,
            "the original request with this `Idempotency-Key` didn't write anything, so no response was \
             stored",
        )
        .into_response(),
        Some(status) if note.len() == 2 => status.into_response(),
        Some(status) => {
            let kind = if status.is_success() { "application/json" } else { PROBLEM_JSON };
            (status, [(CONTENT_TYPE, kind)], note.slice(2..)).into_response()
        }
    }
}

//! Detects requests that use the wrong type for a map key.
//!
//! In a query string, the number `7` and the string `"7"` look the same, so it is easy to forget `json_key`.

use atomix::Consistency;
use atomix::resource::encoding::Any;
use atomix::resource::text::brief;
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};

use super::Map;
use crate::callers::Caller;
use crate::json::{Data, twin_in};
use crate::problem::{Code, Problem, Result};

/// Rejects a new string key such as `"7"` if the map already contains the key that results from parsing the
/// string as JSON, such as the number `7`.
///
/// This protects writes that omit `json_key`, which would otherwise succeed with the wrong key.
pub(super) async fn reject_lookalike(map: &Map, path: &str, key: &Any) -> Result<()> {
    let Some(twin) = twin_in(key, |key| map.contains_key(key)).await? else { return Ok(()) };
    let (key, twin) = (brief(key), brief(twin));
    let detail = format!(
        "not done: {path} already has the key {twin}, and this request would add the text {key} as a \
         separate key. Add `json_key=true` to write to the existing key, or `json_key=false` to create the \
         text key"
    );
    Err(Problem::new(Code::Refused, detail))
}

/// Returns the `NotFound` problem for a missing key, with a hint if one applies.
pub(super) async fn absent(caller: &Caller, path: &str, key: &Any) -> Problem {
    let problem = Problem::new(Code::NotFound, format!("{path} has no key {}", brief(key)));
    with_hint(caller, path, key, problem).await
}

/// Adds a hint to a `NotFound` or `ConditionFailed` problem if the map contains the key with a different
/// type, such as `7` instead of `"7"`.
pub(super) async fn with_hint(caller: &Caller, path: &str, key: &Any, problem: Problem) -> Problem {
    if !matches!(problem.code, Code::NotFound | Code::ConditionFailed) {
        return problem;
    }
    // Box the future so that successful requests don't pay for its size.
    match Box::pin(hint(caller, path, key)).await {
        Some(hint) => Problem::new(problem.code, format!("{}; {hint}", problem.detail)),
        None => problem,
    }
}

/// Starts an event stream with a comment that warns about the key's type. The watch isn't rejected, because
/// the string key may still be added later.
pub(super) fn with_comment(events: Response) -> Response {
    const COMMENT: &[u8] = b": this key exists in the map only as a JSON key; to watch it, add \
        `json_key=true`\n";
    let comment = stream::iter([Ok::<_, axum::Error>(Bytes::from_static(COMMENT))]);
    events.map(|body| Body::from_stream(comment.chain(body.into_data_stream())))
}

/// Returns a hint if the map doesn't contain `key` but has the same key with a different type, such as `7`
/// instead of `"7"`. Errors are ignored, because the request's outcome is already decided.
pub(super) async fn hint(caller: &Caller, path: &str, key: &Any) -> Option<String> {
    let (other, remedy) = match key {
        Any::Text(text) => (serde_json::from_str::<Data>(text).ok()?.0, "add `json_key=true` to the request"),
        json => (Any::Text(json.to_string()), "send it without quotes and with `json_key=false`"),
    };
    let other = &other;
    let has_only_other = |map: Map| async move {
        // A sequential read is enough, because it sees at least the state that the request saw.
        let map = map.with_consistency(Consistency::Sequential);
        if !map.contains_key(other).await? {
            return Ok(false);
        }
        Ok(!map.contains_key(key).await?)
    };
    let client = caller.client().await.ok()?;
    let is_misspelled = client.find(path, has_only_other).await.ok()??;
    is_misspelled.then(|| format!("however, the map has the key {} (to use it, {remedy})", brief(other)))
}

//! Headers that make a request conditional on a version.

use atomix::{Index, Version};
use axum::extract::FromRequestParts;
use axum::http::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use utoipa::IntoParams;

use crate::problem::{Code, Problem, Result};

/// Returns the `ETag` header for a version.
pub(crate) fn entity_tag(version: Version) -> [(HeaderName, String); 1] {
    [(ETAG, format!("\"{version}\""))]
}

/// The condition that `If-Match` or `If-None-Match` places on a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    None,
    Absent,
    Present,
    Version(Index),
}

/// Describes the headers that [`Condition`] reads, for the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "the fields are only used to generate the OpenAPI document")]
pub(crate) struct ConditionHeaders {
    /// Only writes if the current `ETag` matches this one. With `*`, only writes if a value exists.
    #[param(rename = "If-Match", nullable = false, example = "\"17\"", pattern = r#"^(\*|"[0-9]+")$"#)]
    if_match: Option<String>,
    /// Set this to `*` to write only if no value exists.
    #[param(rename = "If-None-Match", nullable = false, pattern = r"^\*$")]
    if_none_match: Option<String>,
}

impl Condition {
    /// Returns whether the condition holds if there is no value.
    pub(crate) fn allows_missing(self) -> bool {
        matches!(self, Condition::None | Condition::Absent)
    }

    /// Returns the result of a conditional removal if the resource doesn't exist. Fails if the condition
    /// requires an existing value, and otherwise returns `false` because nothing was removed.
    pub(crate) fn of_missing(self) -> Result<bool> {
        if self.allows_missing() { Ok(false) } else { Err(self.failed()) }
    }

    /// Returns the problem for a write whose condition wasn't met.
    pub(crate) fn failed(self) -> Problem {
        let cause = match self {
            Condition::Absent => "a value already exists",
            Condition::Version(_) => "the value was changed or removed; read it again",
            Condition::None | Condition::Present => "there is no value",
        };
        Problem::new(Code::ConditionFailed, format!("not done: {cause}"))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Condition {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        match (single(&parts.headers, &IF_MATCH)?, single(&parts.headers, &IF_NONE_MATCH)?) {
            (None, None) => Ok(Condition::None),
            (None, Some("*")) => Ok(Condition::Absent),
            (Some("*"), None) => Ok(Condition::Present),
            (Some(tag), None) => version_in(tag).map(Condition::Version).ok_or_else(|| {
                Problem::malformed("`If-Match` must be * or a single `ETag` in quotes, such as \"17\"")
            }),
            _ => Err(Problem::malformed(
                "a write can't use both `If-Match` and `If-None-Match`, and `If-None-Match` must be `*`",
            )),
        }
    }
}

/// The conditions that `If-Match` and `If-None-Match` place on a read. Each is a list of tags, or `*`.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub(crate) struct ReadCondition {
    /// Returns status 412 unless the current `ETag` is in this list.
    #[param(rename = "If-Match", nullable = false)]
    if_match: Option<String>,
    /// Returns status 304, without the value, if the current `ETag` is in this list.
    #[param(rename = "If-None-Match", nullable = false)]
    if_none_match: Option<String>,
}

impl ReadCondition {
    /// Returns the response to a read that found a value, or status 304 or 412 if the conditions call for it.
    pub(crate) fn answer(&self, version: Version, value: impl IntoResponse) -> Result<Response> {
        let index = version.index();
        let has =
            |tags: &String| tags.split(',').any(|tag| tag.trim() == "*" || version_in(tag) == Some(index));
        if self.if_match.as_ref().is_some_and(|tags| !has(tags)) {
            return Err(Problem::new(
                Code::ConditionFailed,
                format!("the value has a different version: {version}"),
            ));
        }
        Ok(if self.if_none_match.as_ref().is_some_and(has) {
            (StatusCode::NOT_MODIFIED, entity_tag(version)).into_response()
        } else {
            (entity_tag(version), value).into_response()
        })
    }
}

impl<S: Send + Sync> FromRequestParts<S> for ReadCondition {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let list = |name| {
            let lines =
                parts.headers.get_all(name).iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
            Some(Vec::from_iter(lines).join(",")).filter(|tags| !tags.trim().is_empty())
        };
        Ok(ReadCondition { if_match: list(IF_MATCH), if_none_match: list(IF_NONE_MATCH) })
    }
}

/// Parses an `ETag` leniently, because shells strip the quotes, and proxies add `W/` or a suffix such as
/// `-gzip`, `-zstd`, `--br` or `;gzip`.
fn version_in(tag: &str) -> Option<Index> {
    let tag = tag.trim().trim_start_matches("W/").trim_matches('"');
    let (version, suffix) = tag.split_at(tag.find(|c: char| !c.is_ascii_digit()).unwrap_or(tag.len()));
    let is_separator = |c: char| "-;:+_.".contains(c);
    // Some proxies put the suffix after the closing quote.
    let name =
        suffix.trim_start_matches('"').strip_prefix(is_separator).map(|it| it.trim_matches(is_separator));
    let is_name = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_alphabetic()) && !name.contains([',', '"', ' ', '\t'])
    };
    version.parse().ok().filter(|_| suffix.is_empty() || name.is_some_and(is_name)).map(Index)
}

/// Returns a header's trimmed value. Fails if the header is repeated or isn't ASCII.
pub(crate) fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>> {
    let mut values = headers.get_all(name).iter();
    match (values.next().map(|value| value.to_str()), values.next()) {
        (None, _) => Ok(None),
        (Some(Ok(text)), None) => Ok(Some(text.trim())),
        _ => Err(Problem::malformed(format!(
            "the `{name}` header must appear only once and contain only ASCII characters"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_keeps_its_version_whatever_a_proxy_adds() {
        let suffixes = ["", "-gzip", "-zstd", "-br", "--gzip", "-gzip-br", ";gzip", "+deflate", ":dtagent10"];
        for suffix in suffixes {
            for tag in [format!("\"17{suffix}\""), format!("W/\"17\"{suffix}"), format!("17{suffix}")] {
                assert_eq!(version_in(&tag), Some(Index(17)), "{tag}");
            }
        }
        for tag in ["", "-gzip", "17-", "17-18", "17.5", "17abc", r#""17", "18""#, r#""17-br","18-br""#] {
            assert_eq!(version_in(tag), None, "{tag}");
        }
    }
}

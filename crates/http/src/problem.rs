//! Error responses, called *problems*, in the `application/problem+json` format (RFC 9457).

use std::fmt::Display;
use std::time::Duration;

use atomix::queue::StepRefusal;
use atomix::resource::shortage::FullQueue;
use atomix::resource::text::brief;
use atomix::transaction::TransactionError;
use atomix::{Denial, Effect, Error, HasEffect, JournalError, NotDone, ResourceError};
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use utoipa::ToSchema;

use crate::json::journals::JournalPosition;
use crate::json::milliseconds;
use crate::request::sizes;

pub(crate) const PROBLEM_JSON: &str = "application/problem+json";

pub(crate) type Result<T, E = Problem> = std::result::Result<T, E>;

/// A machine-readable error code. Future versions may add codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Code {
    Malformed,
    Unauthenticated,
    Forbidden,
    ForeignOrigin,
    NoRoute,
    NotFound,
    WrongMethod,
    SlowBody,
    #[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the server parses request headers"))]
    SlowHead,
    #[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the server parses request headers"))]
    HeadTooLarge,
    Refused,
    WrongKind,
    Fenced,
    Deleted,
    Unreadable,
    Held,
    AlreadyHeld,
    Lost,
    SessionEnded,
    ConditionFailed,
    Contended,
    KeyReused,
    StaleNumber,
    TooLarge,
    UnknownHost,
    Limit,
    NeedsUpgrade,
    Unavailable,
    OutcomeUnknown,
    ResultLost,
    Full,
}

impl Code {
    fn status(self) -> StatusCode {
        match self {
            Code::Malformed => StatusCode::BAD_REQUEST,
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::Forbidden | Code::ForeignOrigin => StatusCode::FORBIDDEN,
            Code::NoRoute | Code::NotFound => StatusCode::NOT_FOUND,
            Code::WrongMethod => StatusCode::METHOD_NOT_ALLOWED,
            Code::SlowBody | Code::SlowHead => StatusCode::REQUEST_TIMEOUT,
            Code::HeadTooLarge => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            Code::Refused | Code::WrongKind | Code::Fenced | Code::Deleted | Code::Unreadable => {
                StatusCode::CONFLICT
            }
            Code::Held | Code::AlreadyHeld | Code::Lost => StatusCode::CONFLICT,
            Code::SessionEnded => StatusCode::GONE,
            Code::ConditionFailed => StatusCode::PRECONDITION_FAILED,
            Code::Contended => StatusCode::TOO_MANY_REQUESTS,
            Code::KeyReused | Code::StaleNumber => StatusCode::UNPROCESSABLE_ENTITY,
            Code::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Code::UnknownHost => StatusCode::MISDIRECTED_REQUEST,
            Code::Limit => StatusCode::TOO_MANY_REQUESTS,
            Code::ResultLost => StatusCode::INTERNAL_SERVER_ERROR,
            Code::NeedsUpgrade => StatusCode::NOT_IMPLEMENTED,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Code::OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
            Code::Full => StatusCode::INSUFFICIENT_STORAGE,
        }
    }

    pub(crate) fn effect(self) -> Outcome {
        match self {
            Code::OutcomeUnknown => Outcome::Unknown,
            Code::ResultLost => Outcome::Done,
            _ => Outcome::NotDone,
        }
    }
}

/// Whether a failed request took effect. `not-done` means that it didn't and never will. `unknown` means that
/// it may have taken effect, or still might. `done` means that it took effect, but its result is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Effect)]
pub(crate) enum Outcome {
    NotDone,
    Unknown,
    Done,
}

/// Narrows down an error's code. `queue-full` means that a queue is at its capacity.
/// `other-parameters` means that the session already requested the same grant with other parameters.
/// `key-used` means that the `Idempotency-Key` belongs to an item or task that the session no longer holds.
/// `credentials-unconfirmed` means that the servers reject your credentials, but have no leader to confirm it.
/// `waiting-period` means that the cluster was just restored or copied, and doesn't grant locks, permits,
/// leadership, memberships or tasks yet. `journal-full` means that a journal has no space for an item.
/// `dropped` means that it no longer has the next item. `unknown-position` means that it never had this
/// position. `reader-moved` means that a named reader isn't at the expected position. `permanent` means that
/// a task's step can never succeed, so you must fail the task without a retry. Future versions may add
/// reasons.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Reason {
    QueueFull,
    OtherParameters,
    KeyUsed,
    CredentialsUnconfirmed,
    WaitingPeriod,
    JournalFull,
    Dropped,
    UnknownPosition,
    ReaderMoved,
    Permanent,
}

impl Reason {
    /// Returns the reason that a library error reports through its sources, if any.
    pub(crate) fn of(error: &(dyn std::error::Error + 'static)) -> Option<Self> {
        let mut sources = std::iter::successors(Some(error), |error| (*error).source());
        sources.any(|source| source.is::<FullQueue>()).then_some(Reason::QueueFull)
    }
}

/// Converts the reason why a queue rejected a step or a task's progress.
pub(crate) fn step_problem(refusal: StepRefusal) -> Problem {
    let code = match refusal {
        StepRefusal::Lost => Code::Lost,
        StepRefusal::ProgressTooLarge => Code::TooLarge,
        _ => Code::Refused,
    };
    Problem::new(code, refusal).because(refusal.is_permanent().then_some(Reason::Permanent))
}

/// An error.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Problem)]
pub(crate) struct ProblemBody<'a> {
    /// The reason phrase of the HTTP status.
    title: &'static str,
    status: u16,
    code: Code,
    /// Present only for some errors.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    reason: Option<Reason>,
    #[serde(skip_serializing_if = "Option::is_none")]
    grant: Option<u64>,
    /// With the reason `dropped`, the position after which you can read all remaining items. With
    /// `reader-moved`, the reader's position.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, nullable = false)]
    position: Option<JournalPosition>,
    /// With the reason `waiting-period`, the milliseconds until that period ends. The `Retry-After` header
    /// has the same time in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    retry_after_ms: Option<u64>,
    effect: Outcome,
    /// A human-readable explanation of what went wrong and how to fix it.
    detail: &'a str,
}

/// An error that will be returned to the caller.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) code: Code,
    pub(crate) reason: Option<Reason>,
    /// The current number of a grant, if the request was rejected because the session holds that grant.
    pub(crate) grant: Option<u64>,
    /// The position in a journal from which the caller can continue.
    pub(crate) position: Option<JournalPosition>,
    /// How long the problem will last, if that is known.
    pub(crate) retry_after: Option<Duration>,
    /// Whether the session has as many handles as the cluster allows.
    pub(crate) lacks_handles: bool,
    pub(crate) detail: String,
}

impl Problem {
    pub(crate) fn new(code: Code, detail: impl Display) -> Self {
        Problem {
            code,
            reason: None,
            grant: None,
            position: None,
            retry_after: None,
            lacks_handles: false,
            detail: detail.to_string(),
        }
    }

    pub(crate) fn because(self, reason: impl Into<Option<Reason>>) -> Self {
        Problem { reason: reason.into(), ..self }
    }

    /// Makes the problem more specific if a journal's rejection caused it.
    pub(crate) fn of_journal(self, error: Option<&JournalError>) -> Self {
        let at = |reason, position, problem: Self| Problem {
            position: Some(JournalPosition(position)),
            ..problem.because(reason)
        };
        match error {
            Some(JournalError::Full) => self.because(Reason::JournalFull),
            Some(JournalError::Dropped { oldest }) => at(Reason::Dropped, *oldest, self),
            Some(JournalError::UnknownPosition { .. }) => self.because(Reason::UnknownPosition),
            Some(JournalError::Moved { position }) => at(Reason::ReaderMoved, *position, self),
            Some(JournalError::NoSuchReader) => Problem { code: Code::NotFound, ..self },
            Some(JournalError::Unreadable { .. }) => Problem { code: Code::Unreadable, ..self },
            _ => self,
        }
    }

    /// Returns the problem for an invalid request. `detail` is shortened, because it may quote the caller's
    /// input.
    pub(crate) fn malformed(detail: impl Display) -> Self {
        Problem::new(Code::Malformed, brief(detail))
    }

    pub(crate) fn stopping() -> Self {
        Problem::new(Code::Unavailable, "this server is stopping: use another server")
    }

    /// Reports the problem as *not done*. Use this if the failed operation can't have made any change that
    /// the caller requested, as with a read.
    pub(crate) fn of_read(self) -> Self {
        match self.code {
            Code::OutcomeUnknown => Problem { code: Code::Unavailable, ..self },
            Code::ResultLost => Problem { code: Code::Unreadable, ..self },
            _ => self,
        }
    }

    /// Returns the problem's response, with `fields` added to its JSON body.
    pub(crate) fn with_fields(self, fields: serde_json::Value) -> Response {
        let mut body = serde_json::json!(self.body());
        for (name, value) in fields.as_object().into_iter().flatten() {
            body[name] = value.clone();
        }
        self.into_response().map(|_| (body.to_string() + "\n").into())
    }

    pub(crate) fn body(&self) -> ProblemBody<'_> {
        let status = self.code.status();
        ProblemBody {
            title: status.canonical_reason().unwrap_or_default(),
            status: status.as_u16(),
            code: self.code,
            reason: self.reason,
            grant: self.grant,
            position: self.position,
            retry_after_ms: self.retry_after.map(milliseconds),
            effect: self.code.effect(),
            detail: &self.detail,
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let body = serde_json::json!(self.body()).to_string() + "\n";
        let mut response = (self.code.status(), [(CONTENT_TYPE, PROBLEM_JSON)], body).into_response();
        let advice = match self.code {
            Code::Unauthenticated => Some((WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"))),
            Code::Unavailable | Code::Limit | Code::Contended => {
                let seconds = self.retry_after.map_or(1, |time| milliseconds(time).div_ceil(1_000).max(1));
                Some((RETRY_AFTER, seconds.into()))
            }
            _ => None,
        };
        response.headers_mut().extend(advice);
        response.extensions_mut().insert(self);
        response
    }
}

/// Converts a library error to a problem that reports the same effect.
impl<E: Into<Error>> From<E> for Problem {
    fn from(error: E) -> Self {
        let error = error.into();
        let code = match (error.effect(), &error) {
            (Effect::Unknown, _) => Code::OutcomeUnknown,
            (Effect::Done, _) => Code::ResultLost,
            (_, Error::Denied(Denial::Anonymous)) => {
                let remedy = "this cluster requires authentication: send an access token as `Authorization: \
                    Bearer TOKEN`";
                return Problem::new(Code::Unauthenticated, remedy);
            }
            (_, Error::Denied(Denial::UnknownToken)) => Code::Unauthenticated,
            (_, Error::Denied(Denial::Limit(_))) => Code::Limit,
            (_, Error::Denied(_)) => Code::Forbidden,
            (_, Error::Resource(error) | Error::Transaction(TransactionError::Failed(_, error))) => {
                code_of(error)
            }
            (_, Error::Refused(_) | Error::Transaction(_)) => Code::Refused,
            _ => Code::Unavailable,
        };
        if code == Code::TooLarge
            && let Some(advice) = sizes::advice()
        {
            return Problem::new(code, format!("{error}; {advice}"));
        }
        let lacks_handles = matches!(error, Error::Resource(ResourceError::NotDone(NotDone::TooManyHandles)));
        let problem = Problem { lacks_handles, ..Problem::new(code, &error) };
        if code != Code::Refused {
            return problem;
        }
        problem.because(Reason::of(&error)).of_journal(error.downcast_ref())
    }
}

/// Returns the code for an error whose effect is *not done*.
fn code_of(error: &ResourceError) -> Code {
    use NotDone::{TooFast, TooManyBytes, TooManyHandles, TooManyResources};
    match error {
        ResourceError::NotDone(NotDone::Forbidden) => Code::Forbidden,
        ResourceError::NotDone(NotDone::TooLarge) => Code::TooLarge,
        ResourceError::NotDone(NotDone::Full | NotDone::OverQuota) => Code::Full,
        ResourceError::NotDone(TooFast | TooManyBytes | TooManyHandles | TooManyResources) => Code::Limit,
        ResourceError::NotDone(NotDone::UnknownKind)
        | ResourceError::UnknownKind(_)
        | ResourceError::NotUnderstood { .. } => Code::NeedsUpgrade,
        ResourceError::NotDone(NotDone::Malformed)
        | ResourceError::BadPath(_)
        | ResourceError::BadConfiguration(_)
        | ResourceError::Unencodable
        | ResourceError::Refused(_) => Code::Malformed,
        ResourceError::NotDone(_) | ResourceError::NotOpen | ResourceError::Lagged => Code::Unavailable,
        ResourceError::WrongKind { .. } => Code::WrongKind,
        ResourceError::NotConfigured(_) => Code::NotFound,
        ResourceError::Fenced(_) => Code::Fenced,
        ResourceError::Deleted => Code::Deleted,
        _ => Code::Refused,
    }
}

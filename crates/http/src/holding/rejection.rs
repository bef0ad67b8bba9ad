//! Error responses that need more information than a problem's code provides.

use std::fmt::Display;

use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

use crate::problem::{Code, Outcome, Problem};

/// A problem, along with JSON fields that extend or override those in its body.
pub(super) struct Rejection {
    problem: Problem,
    fields: Value,
}

impl Rejection {
    /// Rejects a release, and reports the number under which the session still holds the grant.
    pub(super) fn still_held(grant: u64, detail: impl Display) -> Self {
        Rejection { problem: Problem::new(Code::Refused, detail), fields: json!({"grant": grant}) }
    }

    /// Reports the effect as *unknown*, but keeps the problem's code, which tells the caller what to do next.
    pub(super) fn in_doubt(problem: Problem) -> Self {
        Rejection { problem, fields: json!({"effect": Outcome::Unknown}) }
    }

    /// Converts the error from a request for a grant. An unknown outcome gets the code `Unavailable`, because
    /// the caller should retry whether or not the request took effect.
    pub(super) fn of_request(problem: Problem) -> Self {
        if problem.code == Code::OutcomeUnknown {
            Rejection::in_doubt(problem.of_read())
        } else {
            problem.into()
        }
    }

    /// Adjusts the error from a report. If the session can't be used, the effect is *unknown*, because only
    /// the session knew whether an earlier attempt succeeded.
    pub(super) fn of_report(self) -> Self {
        match self.problem.code {
            Code::SessionEnded | Code::SessionElsewhere => Rejection::in_doubt(self.problem),
            _ => self,
        }
    }
}

impl From<Problem> for Rejection {
    fn from(problem: Problem) -> Self {
        Rejection { problem, fields: Value::Null }
    }
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        self.problem.with_fields(self.fields)
    }
}

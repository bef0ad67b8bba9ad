//! Error responses that need more information than a problem's code provides.

use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

use crate::problem::{Code, Outcome, Problem};

/// A problem, along with JSON fields that extend or override those in its body.
pub(super) struct Rejection {
    problem: Problem,
    fields: Value,
}

impl Rejection {
    /// Reports the effect as *unknown*, but keeps the problem's code, which tells the caller what to do next.
    pub(super) fn in_doubt(problem: Problem) -> Self {
        Rejection { problem, fields: json!({"effect": Outcome::Unknown}) }
    }

    /// Converts the error from a request to acquire a lock or other grant. If the outcome is unknown, the
    /// code becomes `Unavailable`, because the caller should retry whether or not the request took effect.
    pub(super) fn of_request(problem: Problem) -> Self {
        if problem.code == Code::OutcomeUnknown {
            Rejection::in_doubt(problem.of_read())
        } else {
            problem.into()
        }
    }

    /// Adjusts the error from a request that completes, fails or releases an item or task.
    ///
    /// Only the session records whether an earlier attempt at that request succeeded. If the session has
    /// ended, the effect is therefore *unknown*.
    pub(super) fn of_report(self) -> Self {
        match self.problem.code {
            Code::SessionEnded => Rejection::in_doubt(self.problem),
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

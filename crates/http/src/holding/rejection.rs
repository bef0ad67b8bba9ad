//! Problems that tell more than their code.

use std::fmt::Display;

use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

use crate::problem::{Code, Outcome, Problem};

/// A problem, with fields that add to its body or replace those of its code.
pub(super) struct Rejection {
    problem: Problem,
    fields: Value,
}

impl Rejection {
    /// Refuses a release, and names the number under which the session holds the grant.
    pub(super) fn still_held(grant: u64, detail: impl Display) -> Self {
        Rejection { problem: Problem::new(Code::Refused, detail), fields: json!({"grant": grant}) }
    }

    /// Keeps the code, which tells the caller how to go on, but says that the effect is unknown.
    pub(super) fn in_doubt(problem: Problem) -> Self {
        Rejection { problem, fields: json!({"effect": Outcome::Unknown}) }
    }

    /// Returns the rejection of a request for a grant. The caller repeats it whether it has had an effect or not.
    pub(super) fn of_request(problem: Problem) -> Self {
        if problem.code == Code::OutcomeUnknown {
            Rejection::in_doubt(problem.of_read())
        } else {
            problem.into()
        }
    }

    /// Returns the rejection of a report. Only its session knew whether an earlier copy has counted.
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

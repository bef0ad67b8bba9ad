//! The form in which a request is refused.

use axum::http::Request;
use axum::http::header::ACCEPT;
use axum::response::{IntoResponse, Response};

use super::idempotency;
use crate::events;
use crate::problem::{Code, Problem};

/// What the refusal of a request must allow for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RefusalForm {
    Plain,
    /// An earlier request with the same idempotency key may have been done.
    Keyed,
    /// A browser's `EventSource` gives up at each status but 200. It connects again after a stream has ended.
    EventSource,
}

impl RefusalForm {
    pub(crate) fn of<B>(request: &Request<B>) -> Self {
        let wants_events =
            request.headers().get(ACCEPT).is_some_and(|accepted| accepted == "text/event-stream");
        if idempotency::is_keyed(request) {
            RefusalForm::Keyed
        } else if wants_events && request.method().is_safe() && request.uri().path().contains("/events/") {
            RefusalForm::EventSource
        } else {
            RefusalForm::Plain
        }
    }

    /// Refuses a request that has changed nothing in the cluster.
    pub(crate) fn refuse(self, problem: Problem) -> Response {
        match self {
            RefusalForm::Keyed => idempotency::undecided(problem),
            RefusalForm::EventSource if matches!(problem.code, Code::Unavailable | Code::Limit) => {
                events::ended_stream(&problem)
            }
            RefusalForm::Plain | RefusalForm::EventSource => problem.into_response(),
        }
    }
}

//! Chooses the form of an error response based on the type of request.

use axum::http::Request;
use axum::http::header::ACCEPT;
use axum::response::{IntoResponse, Response};

use super::idempotency;
use crate::events::{self, Resume};
use crate::problem::{Code, Problem};

/// The form that an error response must have for a particular request.
#[derive(Clone, Debug)]
pub(crate) enum RefusalForm {
    Plain,
    /// The request has an idempotency key, so an earlier attempt may have taken effect.
    Keyed,
    /// The request is for an event stream. A browser's `EventSource` gives up on any status other than 200,
    /// but reconnects when a stream ends, so temporary errors are sent as an `end` event.
    EventSource(Resume),
}

impl RefusalForm {
    pub(crate) fn of<B>(request: &Request<B>) -> Self {
        let wants_events =
            request.headers().get(ACCEPT).is_some_and(|accepted| accepted == "text/event-stream");
        if idempotency::is_keyed(request) {
            RefusalForm::Keyed
        } else if wants_events && request.method().is_safe() && request.uri().path().contains("/events/") {
            RefusalForm::EventSource(Resume::of(request.headers()))
        } else {
            RefusalForm::Plain
        }
    }

    /// Returns the error response for a request that didn't change anything in the cluster.
    pub(crate) fn refuse(self, problem: Problem) -> Response {
        match self {
            RefusalForm::Keyed => idempotency::undecided(problem),
            RefusalForm::EventSource(resume) if matches!(problem.code, Code::Unavailable | Code::Limit) => {
                events::ended_stream(&problem, resume)
            }
            RefusalForm::Plain | RefusalForm::EventSource(_) => problem.into_response(),
        }
    }
}

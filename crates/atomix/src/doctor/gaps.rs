//! Findings about the checks that the doctor couldn't perform.

use super::{Finding, Severity, Subject};
use crate::{Error, NotDone, ResourceError};

/// The checks that couldn't be performed, grouped by cause.
#[derive(Default)]
pub(super) struct Gaps(Vec<(Cause, Vec<&'static str>)>);

#[derive(PartialEq)]
pub(super) enum Cause {
    EarlierRelease,
    Denied,
    Other(String),
}

impl From<Error> for Cause {
    fn from(error: Error) -> Self {
        match error {
            Error::Resource(ResourceError::NotUnderstood { .. }) => Cause::EarlierRelease,
            Error::Denied(crate::Denial::Limit(_)) => Cause::Other(error.to_string()),
            Error::Denied(_) | Error::Resource(ResourceError::NotDone(NotDone::Forbidden)) => Cause::Denied,
            error => Cause::Other(error.to_string()),
        }
    }
}

impl Gaps {
    pub(super) fn note(&mut self, part: &'static str, cause: Cause) {
        match self.0.iter_mut().find(|(known, _)| *known == cause) {
            Some((_, parts)) if parts.contains(&part) => {}
            Some((_, parts)) => parts.push(part),
            None => self.0.push((cause, vec![part])),
        }
    }

    /// Returns the list in `answer`. If the request failed, records `part` as not examined and returns an
    /// empty list.
    pub(super) fn or_note<T>(&mut self, part: &'static str, answer: Result<Vec<T>, Error>) -> Vec<T> {
        answer.map_err(|error| self.note(part, error.into())).unwrap_or_default()
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = Finding> {
        self.0.iter().map(|(cause, parts)| {
            let (cause, remedy) = match cause {
                Cause::EarlierRelease => (
                    "the cluster's upgrade isn't finished",
                    "upgrade all servers, and run `atomix upgrade finish`",
                ),
                Cause::Denied => (
                    "this client doesn't have the `manage` permission at /",
                    "use a certificate or token that has this permission; an administrator can grant it \
                     with `atomix permit add NAME manage /`",
                ),
                Cause::Other(error) => {
                    (error.as_str(), "fix the other findings first; if there are none, raise the timeout")
                }
            };
            let problem = format!("not examined: {}; {cause}", parts.join(", "));
            Finding::new(Severity::Warning, Subject::NotExamined, &problem, remedy)
        })
    }
}

//! The types and macros with which a check reports a violation.

use crate::sim::checks::Invariant;
use crate::sim::trace::Actor;

/// The result of a failed check. The run turns it into a [`Violation`](crate::sim::Violation).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) invariant: Invariant,
    /// What was seen.
    pub(crate) detail: String,
    /// The node whose last steps explain the failure.
    pub(crate) subject: Option<Actor>,
}

pub(crate) type Check = Result<(), Failure>;

/// Fails with the invariant's name if the condition is false.
pub(crate) fn require(invariant: Invariant, condition: bool, detail: impl FnOnce() -> String) -> Check {
    if condition { Ok(()) } else { Err(Failure { invariant, detail: detail(), subject: None }) }
}

/// Like `assert!`, but names the invariant and evaluates to a [`Check`]:
/// `check!(Invariant::ElectionSafety, a == b, "{a} and {b} lead")?`.
macro_rules! check {
    ($name:expr, $condition:expr, $($detail:tt)+) => {
        $crate::sim::checks::require($name, $condition, || format!($($detail)+))
    };
}

/// Evaluates to a violation of the named invariant:
/// `return fail!(Invariant::AtMostOnce, "{command} ended twice")`.
macro_rules! fail {
    ($name:expr, $($detail:tt)+) => {
        Err($crate::sim::checks::Failure { invariant: $name, detail: format!($($detail)+), subject: None })
    };
}

/// Lets a caller name the server or the client once, for all checks that it calls.
pub(crate) trait Subject: Sized {
    /// Puts a text before the detail of a failure.
    fn context(self, text: impl FnOnce() -> String) -> Self;

    /// Names the node before the detail of a failure. The innermost node is the subject.
    fn at(self, actor: Actor) -> Self;

    fn at_server(self, server: usize) -> Self {
        self.at(Actor::Server(server))
    }

    fn at_client(self, client: usize) -> Self {
        self.at(Actor::Client(client))
    }
}

impl Subject for Check {
    fn context(self, text: impl FnOnce() -> String) -> Self {
        self.map_err(|failure| Failure { detail: format!("{}: {}", text(), failure.detail), ..failure })
    }

    fn at(self, actor: Actor) -> Self {
        self.map_err(|mut failure| {
            if failure.subject != Some(actor) {
                failure.detail = format!("{actor}: {}", failure.detail);
            }
            failure.subject.get_or_insert(actor);
            failure
        })
    }
}

/// Returns the text of a caught panic.
pub(crate) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a message".into())
}

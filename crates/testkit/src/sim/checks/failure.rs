//! How checkers report violations.

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Broken {
    /// Its name, as in docs/internals/testing.md.
    pub(crate) name: &'static str,
    pub(crate) detail: String,
}

pub(crate) type Check = Result<(), Broken>;

/// Fails with the invariant's name if the condition is false.
pub(crate) fn hold(name: &'static str, condition: bool, detail: impl FnOnce() -> String) -> Check {
    if condition { Ok(()) } else { Err(Broken { name, detail: detail() }) }
}

/// Like `assert!`, but names the invariant and evaluates to a [`Check`]:
/// `check!("I1", a == b, "{a} and {b} lead")?`.
macro_rules! check {
    ($name:expr, $condition:expr, $($detail:tt)+) => {
        $crate::sim::checks::hold($name, $condition, || format!($($detail)+))
    };
}

/// Evaluates to a violation of the named invariant: `return fail!("I7", "{command} ended twice")`.
macro_rules! fail {
    ($name:expr, $($detail:tt)+) => {
        Err($crate::sim::checks::Broken { name: $name, detail: format!($($detail)+) })
    };
}

/// Lets a caller name the server or the client once, for all checks that it calls.
pub(crate) trait Subject {
    /// Puts the subject before the detail of a violation.
    fn context(self, subject: impl FnOnce() -> String) -> Self;
}

impl Subject for Check {
    fn context(self, subject: impl FnOnce() -> String) -> Self {
        self.map_err(|broken| Broken { detail: format!("{}: {}", subject(), broken.detail), ..broken })
    }
}

pub(crate) fn said(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "a panic without words".into())
}

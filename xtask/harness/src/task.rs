//! What all tasks share.

use std::fmt::Display;
use std::path::Path;
use std::process::ExitCode;

/// Why a task could not go on, or what it found.
pub(crate) type Problem = Box<dyn std::error::Error + Send + Sync>;
pub(crate) type Result<T, E = Problem> = std::result::Result<T, E>;

/// Returns from the function with a problem. Takes the arguments of `format!`.
macro_rules! bail {
    ($($message:tt)+) => { return Err(format!($($message)+).into()) };
}

/// As `assert!`, but returns a problem. So the task can still clean up and describe its servers.
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => { if !$condition { bail!($($message)+) } };
}

pub(crate) trait Context<T> {
    /// Puts the place or step of a failure before its message.
    fn context(self, place: impl Display) -> Result<T>;
}

impl<T, E: Display> Context<T> for Result<T, E> {
    fn context(self, place: impl Display) -> Result<T> {
        self.map_err(|problem| format!("{place}: {problem}").into())
    }
}

/// How a task ended that could go on to its end.
#[derive(Debug, PartialEq)]
pub(crate) enum End {
    Passed,
    /// The task has printed what failed.
    Failed,
    /// This machine can't run the task, for this reason.
    Skipped(String),
    Code(ExitCode),
}

impl From<bool> for End {
    fn from(passed: bool) -> Self {
        if passed { End::Passed } else { End::Failed }
    }
}

/// Returns an error in the arguments that `clap` can't find. It ends this tool with the same exit code as
/// other wrong arguments.
pub(crate) fn usage(problem: impl Display) -> Problem {
    clap::Error::raw(clap::error::ErrorKind::ValueValidation, problem).into()
}

/// The workspace's folder.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap_or(Path::new("."))
}

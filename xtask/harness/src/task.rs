//! The error and outcome types of `xtask` tasks.

use std::fmt::Display;
use std::process::ExitCode;

/// Why a task could not go on, or what it found.
pub type Problem = Box<dyn std::error::Error + Send + Sync>;
/// The result of a task, or of one of its steps.
pub type Result<T, E = Problem> = std::result::Result<T, E>;

/// Returns from the function with a problem. Takes the arguments of `format!`.
#[macro_export]
macro_rules! bail {
    ($($message:tt)+) => { return Err(format!($($message)+).into()) };
}

/// As `assert!`, but returns a problem. So the task can still clean up and describe its servers.
#[macro_export]
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => { if !$condition { $crate::bail!($($message)+) } };
}

/// Adds context to an error.
pub trait Context<T> {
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
pub enum End {
    /// All checks of the task hold.
    Passed,
    /// The task has printed what failed.
    Failed,
    /// This machine can't run the task, for this reason.
    Skipped(String),
    /// The task exits with this code, such as that of another program.
    Code(ExitCode),
}

impl From<bool> for End {
    fn from(passed: bool) -> Self {
        if passed { End::Passed } else { End::Failed }
    }
}

/// Returns an error in the arguments that `clap` can't find. It ends this tool with the same exit code as
/// other wrong arguments.
pub fn usage(problem: impl Display) -> Problem {
    clap::Error::raw(clap::error::ErrorKind::ValueValidation, problem).into()
}

//! Types that describe a command and how it finished. Unlike the supervision code, they compile on all
//! platforms.

#![cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux runs commands"))]

use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::process::Signal;

use crate::args;

/// Environment variables for the command. Variables without a value are removed.
pub(crate) type Environment = Vec<(&'static str, Option<String>)>;

/// A command with its settings.
pub(crate) struct Job<'a> {
    /// The resource that the grant belongs to.
    pub(crate) at: &'a args::At,
    pub(crate) args: &'a args::Job,
    pub(crate) grace: Duration,
    pub(crate) environment: Environment,
    /// Whether this process runs only this one command. If it runs several, they can't inherit standard input
    /// or be suspended with Ctrl-Z.
    pub(crate) is_alone: bool,
    /// Whether the caller lets the command keep running after the first SIGTERM. This only affects the
    /// message about processes that outlived the command.
    pub(crate) finishes_at_sigterm: bool,
    /// Where the command's standard error goes. If `None`, the command inherits it from this process.
    pub(crate) stderr: Option<OwnedFd>,
}

impl<'a> Job<'a> {
    /// Creates a job for the only command that this process runs.
    pub(crate) fn new(
        at: &'a args::At,
        args: &'a args::Job,
        grace: Duration,
        environment: Environment,
    ) -> Self {
        Job { at, args, grace, environment, is_alone: true, finishes_at_sigterm: false, stderr: None }
    }
}

/// The way in which a command finished.
pub(crate) enum Ending {
    /// The command exited without an [`Interrupt`].
    Exited(Status),
    /// The command exited after an [`Interrupt`].
    Interrupted,
    /// The command was terminated because the grant was lost or about to expire.
    Lost,
}

/// The status of a command that exited.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Status {
    /// The exit code, or 128 plus the signal number if a signal killed the command.
    pub(crate) code: u8,
    /// Whether the command was started. If not, `code` is the supervisor's own exit code.
    pub(crate) is_started: bool,
    /// The termination signal that the supervisor received, if any. This is only set if the command failed.
    /// Terminals and service managers signal both the supervisor and the command, so the signal is the likely
    /// cause.
    pub(crate) group_signal: Option<Signal>,
}

/// A request to terminate a command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Interrupt {
    /// Forwards this signal to the command's process group.
    PassOn(Signal),
    /// Sends SIGTERM to all of the command's processes, followed by SIGKILL within the grace period.
    End,
}

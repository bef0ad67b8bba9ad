//! A command to run, and the ways in which it can end. Unlike their supervision, these need no Linux.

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
    /// Whether this process runs no other command. Only then the command gets standard input, and stops at
    /// Ctrl-Z.
    pub(crate) is_alone: bool,
    /// Whether the first SIGTERM lets the command finish.
    pub(crate) finishes_at_sigterm: bool,
    /// Standard error of the command, in place of that of this process.
    pub(crate) stderr: Option<OwnedFd>,
}

impl<'a> Job<'a> {
    /// Returns the only command of this process.
    pub(crate) fn new(
        at: &'a args::At,
        args: &'a args::Job,
        grace: Duration,
        environment: Environment,
    ) -> Self {
        Job { at, args, grace, environment, is_alone: true, finishes_at_sigterm: false, stderr: None }
    }
}

/// How a command ended.
pub(crate) enum Ending {
    /// Without an [`Interrupt`].
    Exited(Status),
    /// After an [`Interrupt`].
    Interrupted,
    /// Because the grant was lost or about to expire.
    Lost,
}

/// What is known about a command that has exited.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Status {
    /// Its exit code, or 128 and the signal that ended it.
    pub(crate) code: u8,
    /// Whether it was started. Otherwise the code is that of the supervisor.
    pub(crate) is_started: bool,
    /// A signal that its supervisor got, if the command has failed. Terminals and service managers signal
    /// both.
    pub(crate) group_signal: Option<Signal>,
}

/// A request to end a command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Interrupt {
    /// The command's process group gets this signal.
    PassOn(Signal),
    /// All processes get SIGTERM, and SIGKILL within the grace period.
    End,
}
